# Run with: promtool test rules alerts_test.yml
rule_files: [alerts.yml]
evaluation_interval: 30s

tests:
  - name: one node that is not ready is not a lost quorum, but all are
    interval: 1m
    input_series:
      - { series: 'registry_ready{job="registry", instance="n1"}', values: '1 0x10' }
      - { series: 'registry_ready{job="registry", instance="n2"}', values: '1x5 0x5' }
    alert_rule_test:
      - { alertname: RegistryNodeDown, eval_time: 2m, exp_alerts: [] }
      - alertname: RegistryNodeDown
        eval_time: 4m
        exp_alerts:
          - exp_labels: { job: registry, instance: n1, severity: warning }
            exp_annotations:
              summary: Registry node n1 is down or not ready.
              runbook: docs/reference/alerts.md#node-down
      - { alertname: RegistryQuorumLost, eval_time: 4m, exp_alerts: [] }
      - alertname: RegistryQuorumLost
        eval_time: 7m
        exp_alerts:
          - exp_labels: { job: registry, severity: critical }
            exp_annotations:
              summary: No registry node is ready. Registrations and deploys fail, and balancers keep their last catalog.
              runbook: docs/reference/alerts.md#lost-quorum

  - name: all nodes are down
    interval: 1m
    input_series:
      - { series: 'up{job="registry", instance="n1"}', values: '1 0x10' }
      - { series: 'up{job="registry", instance="n2"}', values: '1x5 0x5' }
    alert_rule_test:
      - { alertname: RegistryQuorumLost, eval_time: 4m, exp_alerts: [] }
      - alertname: RegistryNodeDown
        eval_time: 4m
        exp_alerts:
          - exp_labels: { job: registry, instance: n1, severity: warning }
            exp_annotations:
              summary: Registry node n1 is down or not ready.
              runbook: docs/reference/alerts.md#node-down
      - alertname: RegistryQuorumLost
        eval_time: 7m
        exp_alerts:
          - exp_labels: { job: registry, severity: critical }
            exp_annotations:
              summary: No registry node is ready. Registrations and deploys fail, and balancers keep their last catalog.
              runbook: docs/reference/alerts.md#lost-quorum

  - name: a quarantine replaces the general alarm
    interval: 1m
    input_series:
      - { series: 'registry_alarm{job="registry", instance="n1"}', values: '0 1x10' }
      - { series: 'registry_quarantined{job="registry", instance="n1"}', values: '0x4 1x6' }
    alert_rule_test:
      - { alertname: RegistryNodeQuarantined, eval_time: 4m, exp_alerts: [] }
      - alertname: RegistryNodeAlarm
        eval_time: 4m
        exp_alerts:
          - exp_labels: { job: registry, instance: n1, severity: warning }
            exp_annotations:
              summary: Registry node n1 needs an operator.
              runbook: docs/reference/alerts.md#alarm
      - alertname: RegistryNodeQuarantined
        eval_time: 9m
        exp_alerts:
          - exp_labels: { job: registry, instance: n1, severity: critical }
            exp_annotations:
              summary: Registry node n1 has damaged or diverged data.
              runbook: docs/reference/alerts.md#quarantine
      - { alertname: RegistryNodeAlarm, eval_time: 9m, exp_alerts: [] }

  - name: a rollback replaces the general alarm
    interval: 1m
    input_series:
      - { series: 'registry_alarm{job="registry", instance="n1"}', values: '0 1x10' }
      - { series: 'registry_rolled_back{job="registry", instance="n1"}', values: '0 1x10' }
    alert_rule_test:
      - { alertname: RegistryRolledBack, eval_time: 0m, exp_alerts: [] }
      - alertname: RegistryRolledBack
        eval_time: 3m
        exp_alerts:
          - exp_labels: { job: registry, severity: critical }
            exp_annotations:
              summary: The registry was rolled back to older data and has lost writes.
              runbook: docs/reference/alerts.md#rolled-back
      - { alertname: RegistryNodeAlarm, eval_time: 9m, exp_alerts: [] }

  - name: a disk fills up
    interval: 1m
    input_series:
      - { series: 'registry_disk_free_bytes{job="registry", instance="n1"}', values: '2e9x15 5e8x20' }
      - { series: 'registry_disk_full{job="registry", instance="n1"}', values: '0x30 1x5' }
    alert_rule_test:
      - { alertname: RegistryDiskLow, eval_time: 14m, exp_alerts: [] }
      - alertname: RegistryDiskLow
        eval_time: 28m
        exp_alerts:
          - exp_labels: { job: registry, instance: n1, severity: warning }
            exp_annotations:
              summary: Registry node n1 has less than 1 GiB of free disk space.
              runbook: docs/reference/alerts.md#full-disk
      - { alertname: RegistryDiskFull, eval_time: 28m, exp_alerts: [] }
      - alertname: RegistryDiskFull
        eval_time: 34m
        exp_alerts:
          - exp_labels: { job: registry, instance: n1, severity: critical }
            exp_annotations:
              summary: The disk of registry node n1 is full.
              runbook: docs/reference/alerts.md#full-disk
      - { alertname: RegistryDiskLow, eval_time: 34m, exp_alerts: [] }

  - name: a disk is slow briefly, then for long
    interval: 1m
    input_series:
      - { series: 'registry_disk_slow{job="registry", instance="n1"}', values: '0 1 1 0 1x10' }
    alert_rule_test:
      - { alertname: RegistryDiskSlow, eval_time: 7m, exp_alerts: [] }
      - alertname: RegistryDiskSlow
        eval_time: 10m
        exp_alerts:
          - exp_labels: { job: registry, instance: n1, severity: warning }
            exp_annotations:
              summary: The disk of registry node n1 is too slow for the election timeout.
              runbook: docs/reference/alerts.md#slow-disk

  - name: a disk hangs, and the log stalls
    interval: 1m
    input_series:
      - { series: 'registry_disk_pending_seconds{job="registry", instance="n1"}', values: '0 5 65' }
      - { series: 'registry_raft_stalled_seconds{job="registry", instance="n2"}', values: '0 5 65' }
    alert_rule_test:
      - { alertname: RegistryDiskHung, eval_time: 1m, exp_alerts: [] }
      - { alertname: RegistryLogStalled, eval_time: 1m, exp_alerts: [] }
      - alertname: RegistryDiskHung
        eval_time: 2m
        exp_alerts:
          - exp_labels: { job: registry, instance: n1, severity: critical }
            exp_annotations:
              summary: The disk of registry node n1 hangs.
              runbook: docs/reference/alerts.md#hung-disk
      - alertname: RegistryLogStalled
        eval_time: 2m
        exp_alerts:
          - exp_labels: { job: registry, instance: n2, severity: warning }
            exp_annotations:
              summary: Registry node n2 commits or applies no writes, although some wait.
              runbook: docs/reference/alerts.md#stalled-log

  - name: the key store fills up
    interval: 1m
    input_series:
      - { series: 'registry_key_store_bytes{job="registry", instance="n1"}', values: '90x6 91x10' }
      - { series: 'registry_key_store_limit_bytes{job="registry", instance="n1"}', values: '100x17' }
    alert_rule_test:
      - { alertname: RegistryKeyStoreNearlyFull, eval_time: 7m, exp_alerts: [] }
      - alertname: RegistryKeyStoreNearlyFull
        eval_time: 14m
        exp_alerts:
          - exp_labels: { job: registry, instance: n1, severity: warning }
            exp_annotations:
              summary: The key store is nearly at the limit of registry node n1.
              runbook: docs/reference/alerts.md#key-store-nearly-full

  - name: many leases expire
    interval: 1m
    input_series:
      - { series: 'registry_expiry_brake{job="registry", instance="n1"}', values: '0 0 1' }
    alert_rule_test:
      - { alertname: RegistryMassExpiry, eval_time: 1m, exp_alerts: [] }
      - alertname: RegistryMassExpiry
        eval_time: 2m
        exp_alerts:
          - exp_labels: { job: registry, instance: n1, severity: warning }
            exp_annotations:
              summary: Many instances stopped sending heartbeats at once.
              runbook: docs/reference/alerts.md#mass-expiry

  - name: a balancer is down
    interval: 1m
    input_series:
      - { series: 'up{job="balancer", instance="b1"}', values: '1 1 0x5' }
      - { series: 'up{job="balancer", instance="b2"}', values: '1x7' }
    alert_rule_test:
      - { alertname: BalancerDown, eval_time: 1m, exp_alerts: [] }
      - alertname: BalancerDown
        eval_time: 4m
        exp_alerts:
          - exp_labels: { job: balancer, instance: b1, severity: critical }
            exp_annotations:
              summary: Balancer b1 does not respond to scrapes.
              runbook: docs/reference/alerts.md#balancer-down

  - name: a balancer is cut off from the registry
    interval: 1m
    input_series:
      - { series: 'balancer_pool_age_seconds{job="balancer", instance="b1"}', values: '1 1 1+60x10' }
      - { series: 'balancer_pool_age_seconds{job="balancer", instance="b2"}', values: '1x12' }
      - { series: 'registry_participants{job="registry", instance="n1", state="lost"}', values: '0 0 2x10' }
      - { series: 'registry_participants{job="registry", instance="n1", state="connected"}', values: '3 3 1x10' }
    alert_rule_test:
      - { alertname: BalancerStale, eval_time: 2m, exp_alerts: [] }
      - alertname: BalancerStale
        eval_time: 5m
        exp_alerts:
          - exp_labels: { job: balancer, instance: b1, severity: warning }
            exp_annotations:
              summary: Balancer b1 has lost contact with the registry.
              runbook: docs/reference/alerts.md#stale-balancer
      - { alertname: BalancerLost, eval_time: 3m, exp_alerts: [] }
      - alertname: BalancerLost
        eval_time: 5m
        exp_alerts:
          - exp_labels: { job: registry, severity: warning }
            exp_annotations:
              summary: Deploys no longer wait for 2 silent balancers.
              runbook: docs/reference/alerts.md#lost-balancer

  - name: a reload fails
    interval: 1m
    input_series:
      - { series: 'balancer_config_reloads_total{job="balancer", instance="b1", result="failed"}', values: '0 0 0 1x20' }
      - { series: 'balancer_config_reloads_total{job="balancer", instance="b1", result="done"}', values: '0+1x23' }
      - { series: 'balancer_tls_reloads_total{job="balancer", instance="b1", result="failed"}', values: '0x20 1x3' }
    alert_rule_test:
      - { alertname: BalancerReloadFailed, eval_time: 2m, exp_alerts: [] }
      - alertname: BalancerReloadFailed
        eval_time: 4m
        exp_alerts:
          - exp_labels: { job: balancer, instance: b1, result: failed, severity: warning }
            exp_annotations:
              summary: Balancer b1 rejected a new configuration or certificate.
              runbook: docs/reference/alerts.md#failed-reload
      - { alertname: BalancerReloadFailed, eval_time: 18m, exp_alerts: [] }
      - alertname: BalancerReloadFailed
        eval_time: 22m
        exp_alerts:
          - exp_labels: { job: balancer, instance: b1, result: failed, severity: warning }
            exp_annotations:
              summary: Balancer b1 rejected a new configuration or certificate.
              runbook: docs/reference/alerts.md#failed-reload

  - name: one balancer loses every instance of a service
    interval: 1m
    input_series:
      - { series: 'balancer_healthy_endpoints{job="balancer", instance="b1", service="web"}', values: '2 1 0x5' }
      - { series: 'balancer_healthy_endpoints{job="balancer", instance="b2", service="web"}', values: '2x7' }
      - { series: 'balancer_healthy_endpoints{job="balancer", instance="b1", service="pay"}', values: '1x7' }
    alert_rule_test:
      - { alertname: ServiceHasNoHealthyInstance, eval_time: 1m, exp_alerts: [] }
      - alertname: ServiceHasNoHealthyInstance
        eval_time: 4m
        exp_alerts:
          - exp_labels: { service: web, severity: critical }
            exp_annotations:
              summary: At least one balancer has no healthy instance of web.
              runbook: docs/reference/alerts.md#no-healthy-instance

  - name: a program keeps crashing on one host, and restarts once on another
    interval: 15s
    input_series:
      - { series: 'registry_placement_failing{job="registry", service="jobs", host="h1"}', values: '1 0 0 1 0 1 0 0 1 0 0' }
      - { series: 'registry_placement_failing{job="registry", service="jobs", host="h2"}', values: '1 1 0x8' }
    alert_rule_test:
      - { alertname: ServiceLacksCopies, eval_time: 1m, exp_alerts: [] }
      - alertname: ServiceLacksCopies
        eval_time: 2m30s
        exp_alerts:
          - exp_labels: { service: jobs, host: h1, severity: warning }
            exp_annotations:
              summary: Host h1 lacks ready copies of jobs.
              runbook: docs/reference/alerts.md#missing-copies

  - name: a route without an instance is reported unless a balancer reports its service
    interval: 1m
    input_series:
      - { series: 'registry_service_unserved_routes{job="registry", service="web"}', values: '0 2x3' }
      - { series: 'registry_service_unserved_routes{job="registry", service="pay"}', values: '1x4' }
      - { series: 'balancer_healthy_endpoints{job="balancer", service="pay"}', values: '0x4' }
    alert_rule_test:
      - { alertname: RouteHasNoInstance, eval_time: 1m, exp_alerts: [] }
      - alertname: RouteHasNoInstance
        eval_time: 3m
        exp_alerts:
          - exp_labels: { service: web, severity: critical }
            exp_annotations:
              summary: A route of web has no instance.
              runbook: docs/reference/alerts.md#no-healthy-instance

  - name: one floating address moves, and another has no holder
    interval: 1m
    input_series:
      - { series: 'balancer_floating_address_held{job="balancer", instance="b1", address="192.0.2.1"}', values: '1 0x3' }
      - { series: 'balancer_floating_address_held{job="balancer", instance="b2", address="192.0.2.1"}', values: '0 0 1x2' }
      - { series: 'balancer_floating_address_held{job="balancer", instance="b3", address="192.0.2.2"}', values: '1 0x3' }
    alert_rule_test:
      - { alertname: FloatingAddressHasNoHolder, eval_time: 1m, exp_alerts: [] }
      - alertname: FloatingAddressHasNoHolder
        eval_time: 3m
        exp_alerts:
          - exp_labels: { address: 192.0.2.2, severity: critical }
            exp_annotations:
              summary: No host holds the floating address 192.0.2.2.
              runbook: docs/reference/alerts.md#floating-address-without-a-holder

  - name: a service keeps failing across a change of leader, another fails for a minute, and a third has its alerts off
    interval: 1m
    input_series:
      - { series: 'registry_service_failing{job="registry", instance="n1", service="web"}', values: '0 1 1 stale' }
      - { series: 'registry_service_failing{job="registry", instance="n2", service="web"}', values: '_x3 1x3' }
      - { series: 'registry_service_failing{job="registry", instance="n2", service="pay"}', values: '_x3 1 0x2' }
      - { series: 'registry_service_failing{job="registry", instance="n2", service="staging"}', values: '1x6' }
      - { series: 'registry_service_alerts_off{job="registry", instance="n2", service="staging"}', values: '1x6' }
    alert_rule_test:
      - { alertname: ServiceFailing, eval_time: 2m, exp_alerts: [] }
      - alertname: ServiceFailing
        eval_time: 4m
        exp_alerts:
          - exp_labels: { service: web, severity: critical }
            exp_annotations:
              summary: The service web is failing, and `registryctl doctor` names the cause.
              runbook: docs/reference/alerts.md#failing-service

  - name: certificates expire 14 days and 10 minutes after the start
    interval: 1m
    input_series:
      - { series: 'registry_certificate_expiry_timestamp_seconds{job="registry", instance="n1"}', values: '1210200x20' }
      - { series: 'balancer_tls_certificate_expiry_timestamp_seconds{job="balancer", instance="b1"}', values: '1210200x20' }
    alert_rule_test:
      - { alertname: RegistryCertificateExpiring, eval_time: 9m, exp_alerts: [] }
      - alertname: RegistryCertificateExpiring
        eval_time: 18m
        exp_alerts:
          - exp_labels: { job: registry, instance: n1, severity: warning }
            exp_annotations:
              summary: A certificate of registry node n1 expires within 14 days, or has expired.
              runbook: docs/reference/alerts.md#expiring-certificate
      - { alertname: BalancerCertificateExpiring, eval_time: 9m, exp_alerts: [] }
      - alertname: BalancerCertificateExpiring
        eval_time: 18m
        exp_alerts:
          - exp_labels: { job: balancer, instance: b1, severity: warning }
            exp_annotations:
              summary: A certificate of balancer b1 expires within 14 days, or has expired.
              runbook: docs/reference/alerts.md#expiring-certificate

  - name: a first order takes ten minutes, and a renewal later fails for good
    interval: 1m
    input_series:
      - { series: 'balancer_acme_certificates{job="balancer", instance="b1", state="valid"}', values: '0x9 1x89 0x80' }
      - { series: 'balancer_acme_certificates{job="balancer", instance="b1", state="missing"}', values: '1x9 0x170' }
      - { series: 'balancer_acme_certificates{job="balancer", instance="b1", state="failing"}', values: '0x99 1x80' }
    alert_rule_test:
      - { alertname: AutomaticCertificateFailing, eval_time: 90m, exp_alerts: [] }
      - alertname: AutomaticCertificateFailing
        eval_time: 170m
        exp_alerts:
          - exp_labels: { job: balancer, severity: warning }
            exp_annotations:
              summary: The balancers cannot obtain or renew a certificate.
              runbook: docs/reference/alerts.md#failing-automatic-certificate

  - name: the backups of a host keep failing
    interval: 4m
    input_series:
      - { series: 'registry_host_backup_failed{job="registry", instance="n1", host="h1"}', values: '1x600' }
      - { series: 'registry_host_backup_timestamp_seconds{job="registry", instance="n1", host="h1"}', values: '0x600' }
    alert_rule_test:
      - { alertname: BackupFailed, eval_time: 30m, exp_alerts: [] }
      - alertname: BackupFailed
        eval_time: 2h
        exp_alerts:
          - exp_labels: { job: registry, host: h1, severity: warning }
            exp_annotations:
              summary: The last backup of host h1 failed.
              runbook: docs/reference/alerts.md#old-or-failed-backup
      - { alertname: BackupOld, eval_time: 36h, exp_alerts: [] }
      - alertname: BackupOld
        eval_time: 38h
        exp_alerts:
          - exp_labels: { job: registry, host: h1, severity: warning }
            exp_annotations:
              summary: Host h1 has made no backup for 36 hours.
              runbook: docs/reference/alerts.md#old-or-failed-backup

  - name: a drained host may be absent for 30 minutes
    interval: 1m
    input_series:
      - { series: 'registry_host_down{job="registry", instance="n1", host="b"}', values: '1x40' }
      - { series: 'registry_host_may_be_absent{job="registry", instance="n1", host="b", address="10.0.0.2"}', values: '1x29 0x10' }
      - { series: 'registry_host_may_be_absent{job="registry", instance="n1", host="b", address="fd00::2"}', values: '1x29 0x10' }
      - { series: 'up{job="registry", instance="[fd00::2]:8081"}', values: '0x40' }
      - { series: 'up{job="balancer", instance="10.0.0.2:8062"}', values: '0x40' }
      - { series: 'registry_placement_failing{job="registry", instance="n1", service="web", host="10.0.0.2"}', values: '1x40' }
    alert_rule_test:
      - { alertname: DrainedHostOff, eval_time: 9m, exp_alerts: [] }
      - { alertname: HostDown, eval_time: 29m, exp_alerts: [] }
      - { alertname: RegistryNodeDown, eval_time: 29m, exp_alerts: [] }
      - { alertname: BalancerDown, eval_time: 29m, exp_alerts: [] }
      - { alertname: ServiceLacksCopies, eval_time: 29m, exp_alerts: [] }
      - alertname: DrainedHostOff
        eval_time: 29m
        exp_alerts:
          - exp_labels: { host: b, severity: warning }
            exp_annotations:
              summary: The drained host b has been off for 10 minutes.
              runbook: docs/reference/alerts.md#host-down
      - { alertname: DrainedHostOff, eval_time: 33m, exp_alerts: [] }
      - alertname: HostDown
        eval_time: 33m
        exp_alerts:
          - exp_labels: { host: b, severity: critical }
            exp_annotations:
              summary: Host b is down.
              runbook: docs/reference/alerts.md#host-down
      - alertname: BalancerDown
        eval_time: 33m
        exp_alerts:
          - exp_labels: { job: balancer, instance: "10.0.0.2:8062", severity: critical }
            exp_annotations:
              summary: Balancer 10.0.0.2:8062 does not respond to scrapes.
              runbook: docs/reference/alerts.md#balancer-down

  - name: a host that does not hold the floating address could not take it over
    interval: 1m
    input_series:
      - { series: 'balancer_floating_address_broken{job="balancer", instance="b2", address="203.0.113.10"}', values: '0 1x10' }
    alert_rule_test:
      - { alertname: FloatingAddressBroken, eval_time: 4m, exp_alerts: [] }
      - alertname: FloatingAddressBroken
        eval_time: 7m
        exp_alerts:
          - exp_labels: { job: balancer, instance: b2, address: 203.0.113.10, severity: warning }
            exp_annotations:
              summary: The host of balancer b2 cannot take over the floating address 203.0.113.10.
              runbook: docs/reference/alerts.md#floating-address-without-a-holder
