# Alert rules for the jobs `registry` and `balancer`. docs/reference/alerts.md has the runbooks, and alerts_test.yml the tests.
groups:
  - name: flux
    rules:
      # The nodes and balancers of the drained hosts that may be rebooting. The range bridges a change of leader.
      - record: instance:flux_may_be_absent
        expr: label_replace(up{job=~"registry|balancer"}, "address", "$1", "instance", `\[?(.*?)]?:\d+`) and on (address) max_over_time(registry_host_may_be_absent{job="registry"}[1m]) == 1

      - alert: HostDown
        expr: max by (host) (registry_host_down{job="registry"}) == 1 unless on (host) registry_host_may_be_absent == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: Host {{ $labels.host }} is down.
          runbook: docs/reference/alerts.md#host-down

      - alert: DrainedHostOff
        expr: max by (host) (registry_host_down{job="registry"}) == 1 and on (host) registry_host_may_be_absent == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: The drained host {{ $labels.host }} has been off for 10 minutes.
          runbook: docs/reference/alerts.md#host-down

      - alert: RegistryQuorumLost
        expr: max by (job) (registry_ready{job="registry"}) == 0 or max by (job) (up{job="registry"}) == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: No registry node is ready. Registrations and deploys fail, and balancers keep their last catalog.
          runbook: docs/reference/alerts.md#lost-quorum

      - alert: RegistryNodeDown
        expr: (up{job="registry"} == 0 or registry_ready{job="registry"} == 0) unless on (instance) instance:flux_may_be_absent
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: Registry node {{ $labels.instance }} is down or not ready.
          runbook: docs/reference/alerts.md#node-down

      - alert: RegistryNodeQuarantined
        expr: registry_quarantined{job="registry"} == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: Registry node {{ $labels.instance }} has damaged or diverged data.
          runbook: docs/reference/alerts.md#quarantine

      - alert: RegistryRolledBack
        expr: max by (job) (registry_rolled_back{job="registry"}) == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: The registry was rolled back to older data and has lost writes.
          runbook: docs/reference/alerts.md#rolled-back

      - alert: RegistryNodeAlarm
        expr: registry_alarm{job="registry"} == 1 unless registry_quarantined == 1 unless registry_rolled_back == 1
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: Registry node {{ $labels.instance }} needs an operator.
          runbook: docs/reference/alerts.md#alarm

      - alert: BackupFailed
        expr: min by (job, host) (registry_host_backup_failed{job="registry"}) == 1
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: The last backup of host {{ $labels.host }} failed.
          runbook: docs/reference/alerts.md#old-or-failed-backup

      - alert: BackupOld
        expr: time() - max by (job, host) (registry_host_backup_timestamp_seconds{job="registry"}) > 36 * 3600
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: Host {{ $labels.host }} has made no backup for 36 hours.
          runbook: docs/reference/alerts.md#old-or-failed-backup

      - alert: RegistryDiskFull
        expr: registry_disk_full{job="registry"} == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: The disk of registry node {{ $labels.instance }} is full.
          runbook: docs/reference/alerts.md#full-disk

      - alert: RegistryDiskLow
        expr: registry_disk_free_bytes{job="registry"} < 1024 ^ 3 unless registry_disk_full == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Registry node {{ $labels.instance }} has less than 1 GiB of free disk space.
          runbook: docs/reference/alerts.md#full-disk

      - alert: RegistryDiskSlow
        expr: registry_disk_slow{job="registry"} == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The disk of registry node {{ $labels.instance }} is too slow for the election timeout.
          runbook: docs/reference/alerts.md#slow-disk

      - alert: RegistryDiskHung
        expr: registry_disk_pending_seconds{job="registry"} > 30
        labels: { severity: critical }
        annotations:
          summary: The disk of registry node {{ $labels.instance }} hangs.
          runbook: docs/reference/alerts.md#hung-disk

      - alert: RegistryLogStalled
        expr: registry_raft_stalled_seconds{job="registry"} > 60
        labels: { severity: warning }
        annotations:
          summary: Registry node {{ $labels.instance }} commits or applies no writes, although some wait.
          runbook: docs/reference/alerts.md#stalled-log

      - alert: RegistryKeyStoreNearlyFull
        expr: registry_key_store_bytes{job="registry"} > 0.9 * registry_key_store_limit_bytes
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The key store is nearly at the limit of registry node {{ $labels.instance }}.
          runbook: docs/reference/alerts.md#key-store-nearly-full

      - alert: RegistryMassExpiry
        expr: registry_expiry_brake{job="registry"} == 1
        labels: { severity: warning }
        annotations:
          summary: Many instances stopped sending heartbeats at once.
          runbook: docs/reference/alerts.md#mass-expiry

      - alert: BalancerDown
        expr: up{job="balancer"} == 0 unless on (instance) instance:flux_may_be_absent
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: Balancer {{ $labels.instance }} does not respond to scrapes.
          runbook: docs/reference/alerts.md#balancer-down

      - alert: BalancerStale
        expr: balancer_pool_age_seconds{job="balancer"} > 30
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: Balancer {{ $labels.instance }} has lost contact with the registry.
          runbook: docs/reference/alerts.md#stale-balancer

      - alert: BalancerLost
        expr: max by (job) (registry_participants{job="registry", state="lost"}) > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: Deploys no longer wait for {{ $value }} silent balancers.
          runbook: docs/reference/alerts.md#lost-balancer

      - alert: BalancerReloadFailed
        expr: increase(balancer_config_reloads_total{job="balancer", result="failed"}[10m]) > 0 or increase(balancer_tls_reloads_total{job="balancer", result="failed"}[10m]) > 0
        labels: { severity: warning }
        annotations:
          summary: Balancer {{ $labels.instance }} rejected a new configuration or certificate.
          runbook: docs/reference/alerts.md#failed-reload

      - alert: ServiceHasNoHealthyInstance
        expr: min by (service) (balancer_healthy_endpoints{job="balancer"}) == 0 unless on (service) registry_service_alerts_off == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: At least one balancer has no healthy instance of {{ $labels.service }}.
          runbook: docs/reference/alerts.md#no-healthy-instance

      # The second part leaves a service to the alert above.
      - alert: RouteHasNoInstance
        expr: max by (service) (registry_service_unserved_routes{job="registry"}) > 0 unless on (service) balancer_healthy_endpoints{job="balancer"} == 0 unless on (service) registry_service_alerts_off == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: A route of {{ $labels.service }} has no instance.
          runbook: docs/reference/alerts.md#no-healthy-instance

      - alert: FloatingAddressHasNoHolder
        expr: max by (address) (balancer_floating_address_held{job="balancer"}) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: No host holds the floating address {{ $labels.address }}.
          runbook: docs/reference/alerts.md#floating-address-without-a-holder

      - alert: FloatingAddressBroken
        expr: balancer_floating_address_broken{job="balancer"} == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The host of balancer {{ $labels.instance }} cannot take over the floating address {{ $labels.address }}.
          runbook: docs/reference/alerts.md#floating-address-without-a-holder

      # The range bridges a change of leader, and the moments in which a crashing program is ready.
      - alert: ServiceLacksCopies
        expr: max by (service, host) (max_over_time(registry_placement_failing{job="registry"}[1m])) == 1 unless on (host) label_replace(registry_host_may_be_absent == 1, "host", "$1", "address", "(.*)") unless on (service) registry_service_alerts_off == 1
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: Host {{ $labels.host }} lacks ready copies of {{ $labels.service }}.
          runbook: docs/reference/alerts.md#missing-copies

      # A service without an instance has its own alerts.
      - alert: ServiceFailing
        expr: >-
          max by (service) (registry_service_failing{job="registry"}) == 1
          unless on (service) registry_service_unserved_routes > 0
          unless on (service) registry_service_alerts_off == 1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: The service {{ $labels.service }} is failing, and `registryctl doctor` names the cause.
          runbook: docs/reference/alerts.md#failing-service

      - alert: RegistryCertificateExpiring
        expr: registry_certificate_expiry_timestamp_seconds{job="registry"} - time() < 14 * 86400
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: A certificate of registry node {{ $labels.instance }} expires within 14 days, or has expired.
          runbook: docs/reference/alerts.md#expiring-certificate

      - alert: BalancerCertificateExpiring
        expr: balancer_tls_certificate_expiry_timestamp_seconds{job="balancer"} - time() < 14 * 86400
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: A certificate of balancer {{ $labels.instance }} expires within 14 days, or has expired.
          runbook: docs/reference/alerts.md#expiring-certificate

      - alert: AutomaticCertificateFailing
        expr: sum by (job) (balancer_acme_certificates{job="balancer", state!="valid"}) > 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: The balancers cannot obtain or renew a certificate.
          runbook: docs/reference/alerts.md#failing-automatic-certificate
