# The REST routes of a registry node. `UPDATE=1 cargo test -p proto` generates openapi.json from this file and the
# .proto files. tests/it/openapi.rs describes the keys of a route.

# The parts of the OpenAPI document that are not generated.
document:
  openapi: 3.1.0
  info:
    title: Registry API
    version: v1
    license: { name: Apache-2.0, identifier: Apache-2.0 }
    description: |
      Registers, finds and watches the instances of services. Bodies are the gRPC messages in proto3 JSON: 64-bit
      integers are strings, and a response omits the fields that have their default value and may gain fields. Limits
      on the length of text are in bytes of UTF-8.

      This document gives the canonical form of each request. A node also accepts snake_case names, body fields in the
      query, `null` for an absent field, and numbers as strings. It ignores most unknown fields, with a warning.

      A token is needed only if the node has authentication on and no anonymous grant covers the client's address.
  servers:
    - url: /
  security:
    - bearer: []
  tags:
    - { name: Registry, description: "Registrations, heartbeats, reads and watches." }
    - { name: Deploys, description: Deploy barriers and service settings. }
    - { name: Routes, description: The routes of services. }
    - { name: Tables, description: Replicated records and the reports of balancers. }
    - { name: Rollouts, description: Deploys of a version. }
    - { name: Pauses, description: Holding or refusing the requests of a service. }
    - { name: Overview, description: Views of the whole cluster. }
    - { name: Admin, description: "Members, leadership and backups." }
    - { name: Auth, description: Tokens and the caller's identity. }
    - { name: Hosts, description: "Hosts, their invitations and the tokens of their services." }
    - { name: Node, description: "Probes, metrics and this document." }
    - { name: Legacy, description: The API of the original registry. }
  components:
    securitySchemes:
      bearer: { type: http, scheme: bearer, description: "A root token, or a token from `POST /v1/tokens`." }
    schemas:
      # These keys are added to the generated schemas.
      AcknowledgeRequest: { required: [id, seq] }
      FollowerCopy: { required: [version, state] }
      Instance: { required: [id, service, url] }
      Obstacle: { required: [instanceId, kind] }
      RowWrite: { required: [key] }
      StoredToken: { required: [info, sha256] }
      TableRow: { required: [key] }
      TokenInfo: { required: [name, grants] }
      TrafficSample: { required: [service, instanceId] }

      Warnings:
        description: Input that was ignored or is probably a mistake.
        type: array
        items: { type: string }
      Problem:
        description: An error, as defined by RFC 9457.
        type: object
        required: [type, title, status, detail, code, retryable, had_no_effect]
        properties:
          type: { type: string, description: A URN derived from `code`. }
          title: { type: string }
          status: { type: integer }
          detail: { type: string, description: "A description, which may change between versions." }
          code: { type: string, description: "A stable code, such as `NOT_FOUND`." }
          retryable: { type: boolean, description: The same call may succeed later. }
          had_no_effect: { type: boolean, description: "The call certainly changed nothing. If false, the outcome is unknown." }
          leader:
            description: The leader's URLs, if known.
            type: object
            required: [grpc, rest]
            properties:
              grpc: { type: string }
              rest: { type: string }
          warnings: { $ref: "#/components/schemas/Warnings" }
      LegacyInstance:
        description: An instance as the original registry shows it.
        type: object
        required: [id, serviceName, host, port, url, healthPath, lastHeartbeat, alive]
        properties:
          id: { type: string }
          serviceName: { type: string }
          host: { type: [string, "null"] }
          port: { type: integer }
          url: { type: string }
          healthPath: { type: string }
          lastHeartbeat: { type: "null" }
          alive: { type: boolean }
          warnings: { $ref: "#/components/schemas/Warnings" }

# What each error status means. Every route but the open ones can return 400, 401, 403, 429, 500 and 503. Those with
# another method than GET can also return 413, 504 and 507.
errors:
  "400": "`INVALID` or `MALFORMED`: the request is wrong. The detail names the field."
  "401": "`UNAUTHENTICATED`: the token is missing, unknown, expired or revoked."
  "403": "`PERMISSION_DENIED`: the caller lacks the grant that the detail names. `CROSS_ORIGIN`: a browser sent the request for another site."
  "404": "`NOT_FOUND`: the instance is not registered. `LEASE_LOST`: register again. `NO_SUCH_PATH`: a path parameter is empty."
  "409": "`REFUSED`: the current state does not allow the call. `SUPERSEDED`: `reg_rev` belongs to an earlier registration. `STALE_SEQUENCE`: `seq` is too old. `UNSUPPORTED`: not all nodes support the call."
  "410": "`COMPACTED`: the revision is no longer available."
  "412": "`PRECONDITION`: the record is not at `expectedRevision`."
  "413": "`TOO_LARGE`: the body exceeds 1 MiB."
  "429": "`OVERLOADED`: a limit was reached. Retry later."
  "500": "`INTERNAL`: a bug. The outcome is unknown."
  "503": "`NOT_READY` or `NO_LEADER`: retry on the leader or another node."
  "504": "`UNKNOWN_OUTCOME`: the call may have taken effect."
  "507": "`DISK_FULL`: retry when there is free space."

# Additions to the schemas of fields. A key is MESSAGE.FIELD.
fields:
  Instance.id: &name { minLength: 1, maxLength: 256, pattern: &printable '^[^\x00-\x1f\x7f-\x9f]*$' }
  Instance.service: { minLength: 1, maxLength: 256, pattern: *printable, examples: [pay] }
  Instance.host: { maxLength: 256, pattern: &visible '^[^\x00-\x20\x7f-\xa0]*$' }
  Instance.port: { maximum: 65535 }
  Instance.url: &url { pattern: &http '^[Hh][Tt][Tt][Pp][Ss]?://[^\x00-\x20\x7f-\xa0]+$', examples: ["http://127.0.0.1:9000"] }
  Instance.health_path: { pattern: *visible }
  Instance.ttl_ms: { anyOf: [{ const: 0 }, { minimum: 3000 }], maximum: 3600000, examples: [30000] }
  Instance.weight: { maximum: 1000 }
  Instance.zone: { pattern: *printable }
  Instance.version: { pattern: *printable }
  Instance.metadata: { maxProperties: 64 }
  Beat.id: *name
  SetStatusRequest.id: *name
  DeregisterRequest.id: *name
  GetRequest.id: *name
  HistoryRequest.id: *name
  JoinRequest.id: *name
  LeaveRequest.id: *name
  AcknowledgeRequest.id: *name
  Obstacle.instance_id: *name
  WaitReadyRequest.id: *name
  DrainRequest.id: *name
  StartDeployRequest.service: *name
  StartDeployRequest.version: { minLength: 1, maxLength: 128, pattern: '^[A-Za-z0-9]\.?([A-Za-z0-9_-]\.?)*$', examples: [v2] }
  StartDeployRequest.steps: { maxItems: 10, uniqueItems: true, items: { minimum: 1, maximum: 100 }, examples: [[10, 50, 100]] }
  StartDeployRequest.hold_ms: &day { maximum: 86400000 }
  StartDeployRequest.max_latency_ms: *day
  StartDeployRequest.start_timeout_ms: { minimum: 1000, maximum: 86400000 }
  StartDeployRequest.max_errors_ppm: { maximum: 1000000 }
  PromoteDeployRequest.service: *name
  RollBackDeployRequest.service: *name
  FollowRequest.service: *name
  FollowRequest.id: *name
  FollowRequest.copies: { maxItems: 8 }
  FollowerCopy.version: *name
  GetSettingsRequest.service: *name
  UpdateSettingsRequest.service: *name
  GetRotationRequest.id: *name
  JoinRequest.name: &label { maxLength: 256, pattern: *printable }
  JoinRequest.service: *label
  StartDeployRequest.request_id: *label
  RollBackDeployRequest.to: *label
  ListDeploysRequest.service: *label
  FollowRequest.host: *label
  ListInstancesRequest.service: *label
  WatchOpen.service: *label
  Selector.service: *label
  Selector.version: *label
  ListRotationRequest.service: *label
  ListTrafficRequest.service: *label
  ListBarriersRequest.service: *label
  ListBarriersRequest.instance_id: *label
  Member.name: *label
  TokenInfo.created_by: *label
  AcknowledgeRequest.cleared: { items: *name }
  Member.peer: *url
  Member.grpc: *url
  Member.rest: *url
  RegisterRequest.client: &short { maxLength: 256 }
  SetStatusRequest.client: *short
  DeregisterRequest.client: *short
  Obstacle.reason: *short
  RegisterRequest.by: *short
  StartDeployRequest.by: *short
  StartDeployRequest.why: *short
  PromoteDeployRequest.by: *short
  PromoteDeployRequest.why: *short
  RollBackDeployRequest.by: *short
  RollBackDeployRequest.why: *short
  RegisterRequest.why: *short
  SetStatusRequest.by: *short
  SetStatusRequest.why: *short
  DeregisterRequest.by: *short
  DeregisterRequest.why: *short
  LeaveRequest.by: *short
  LeaveRequest.why: *short
  DrainRequest.by: *short
  DrainRequest.why: *short
  UpdateSettingsRequest.by: *short
  UpdateSettingsRequest.why: *short
  MoveLeaderRequest.by: *short
  MoveLeaderRequest.why: *short
  CreateTokenRequest.by: *short
  CreateTokenRequest.why: *short
  RevokeTokenRequest.by: *short
  RevokeTokenRequest.why: *short
  HistoryRequest.limit: { maximum: 1000 }
  RestoreRequest.instances: { maxItems: 1024 }
  WaitReadyRequest.deadline_ms: &deadline { maximum: 3600000 }
  DrainRequest.deadline_ms: *deadline
  WaitSettingsRequest.deadline_ms: *deadline
  WaitTableRequest.deadline_ms: *deadline
  SetRoutesRequest.service: *name
  SetRoutesRequest.routes: { items: { minLength: 1 }, examples: [[shop.example.com]] }
  SetRoutesRequest.by: *short
  SetRoutesRequest.why: *short
  ListRoutesRequest.service: *label
  ListRoutesRequest.search: *label
  SetPauseRequest.service: *name
  SetPauseRequest.state: { enum: [paused, stopped, running] }
  SetPauseRequest.max_hold_ms: { minimum: 1, maximum: 3600000 }
  SetPauseRequest.message: { maxLength: 1024, pattern: '^[^\x00-\x09\x0b-\x1f\x7f-\x9f]*$' }
  SetPauseRequest.allow: { maxItems: 64 }
  SetPauseRequest.by: *short
  SetPauseRequest.why: *short
  SetPauseRequest.client: *short
  TableRow.value: &base64
    pattern: '^([A-Za-z0-9+/]{4})*([A-Za-z0-9+/][AQgw]==|[A-Za-z0-9+/]{2}[AEIMQUYcgkosw048]=)?$'
  RowWrite.key: &rowKey { minLength: 1, maxLength: 1024 }
  TableRow.key: *rowKey
  RowWrite.value: *base64
  WriteRowsRequest.writes: { maxItems: 256 }
  WriteRowsRequest.by: *short
  WriteRowsRequest.why: *short
  WriteRowsRequest.client: *short
  RestoreRowsRequest.rows: { maxItems: 256 }
  WaitTableRequest.feature: &feature { maxLength: 64 }
  WaitTableRequest.keys: { maxItems: 256, items: &key { maxLength: 1024 } }
  ListReportsRequest.prefix: *key
  ReportRequest.features: &features { maxItems: 32, items: *feature }
  ReportRequest.listeners: *features
  TableProblem.key: *key
  TableProblem.reason: { maxLength: 512 }
  TrafficBatch.samples: { maxItems: 1000 }
  TrafficSample.service: *name
  TrafficSample.instance_id: *name
  ReadRowsRequest.table: &table { enum: [routes, deploys, certificates, hosts, pauses] }
  WriteRowsRequest.table: *table
  RestoreRowsRequest.table: *table
  WaitTableRequest.table: *table
  ListReportsRequest.table: *table
  UpdateSettingsRequest.min_ready: { maximum: 3000 }
  UpdateSettingsRequest.traffic: &shares { maxProperties: 32, propertyNames: *name, additionalProperties: { maximum: 100 }, examples: [{ v1: 90, v2: 10 }] }
  TrafficShares.shares: *shares
  UpdateSettingsRequest.min_drain_ms: { maximum: 3600000 }
  UpdateSettingsRequest.previous_traffic: { maxItems: 4 }
  ListBarriersRequest.limit: { maximum: 512 }
  CreateTokenRequest.name: &token { pattern: "^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$", examples: [web] }
  CreateTokenRequest.grants: &grants
    minItems: 1
    items:
      anyOf:
        - pattern: '^((read|register|balance|operate|deploy|admin)(:(\*|[^,*\x00-\x1f\x7f-\x9f]{1,256}\*?))?|certificates(:\*)?)$'
        - { pattern: '^route(:(\*|(\*\.)?[A-Za-z0-9_-]+(\.[A-Za-z0-9_-]+)*\.?))?$', maxLength: 259 }
    examples: [["register:web"]]
  RevokeTokenRequest.name: *token
  TokenInfo.name: *token
  TokenInfo.grants: *grants
  StoredToken.sha256: &sha256 { pattern: "^[0-9a-fA-F]{64}$" }
  RestoreTokensRequest.tokens: { maxItems: 256 }
  CreateInvitationRequest.secret_sha256: *sha256
  CreateInvitationRequest.roles: { items: { enum: [node, balancer, services] } }
  CreateInvitationRequest.services: { maxItems: 32 }
  CreateInvitationRequest.routes: { maxItems: 32 }
  CreateInvitationRequest.uses: { minimum: 1, maximum: 1000 }
  CreateInvitationRequest.ttl_ms: { examples: ["3600000"] }
  CreateInvitationRequest.sealed: *base64
  CreateInvitationRequest.by: *short
  CreateInvitationRequest.why: *short
  RevokeInvitationRequest.id: *name
  RevokeInvitationRequest.by: *short
  RevokeInvitationRequest.why: *short
  RemoveHostRequest.name: *name
  RemoveHostRequest.by: *short
  RemoveHostRequest.why: *short
  AddServiceTokenRequest.service: *name
  AddServiceTokenRequest.token_sha256: *sha256
  RevokeServiceTokensRequest.service: *name
  JoinHostRequest.name: { pattern: "^[A-Za-z0-9][A-Za-z0-9._-]{0,47}$" }
  JoinHostRequest.host_token: { minLength: 32 }
  JoinHostRequest.balancer_token_sha256: *sha256
  JoinHostResponse.sealed: *base64

# The methods of `registry.v1` that have no route of their own.
grpcOnly:
  [Registry.Pipeline, Registry.List, Registry.History, Deploys.GetServiceSettings, Deploys.SetServiceSettings, Deploys.ListServiceSettings]

routes:
  PUT /v1/instances/{id}:
    id: register
    summary: Register an instance
    rpc: Registry.Register
    request: [Instance, RegisterRequest]
    omit: [instance, reg_rev, mod_rev, changed]
    required: [service, url]
    status: 201
    errors: [409, 412]
  POST /v1/instances/{id}/heartbeat:
    id: heartbeat
    summary: Renew a lease
    description: Renews one lease. Fails with LEASE_LOST if the client must register again.
    rpc: Registry.Heartbeat
    request: [Beat]
  PUT /v1/instances/{id}/status:
    id: setStatus
    summary: Set an instance's status
    rpc: Registry.SetStatus
    required: [status]
    errors: [409]
  DELETE /v1/instances/{id}:
    id: deregister
    summary: Deregister an instance
    rpc: Registry.Deregister
    errors: [409]
  GET /v1/instances/{id}:
    id: getInstance
    summary: Get an instance
    rpc: Registry.Get
  GET /v1/instances/{id}/history:
    id: getHistory
    summary: List the changes of an instance
    description: Returns the changes that are still in the responding node's history, with the identity that made each.
    tag: Registry
    rpc: Catalog.InstanceHistory
  GET /v1/instances:
    id: listInstances
    summary: List instances
    description: &paged Lists instances in id order. The list is complete unless the request has `page_size` or `page_token`.
    tag: Registry
    rpc: Catalog.ListInstances
    errors: [410]
  GET /v1/services/{service}:
    id: listServiceInstances
    summary: List the instances of a service
    description: *paged
    tag: Registry
    rpc: Catalog.ListInstances
    errors: [410]
  GET /v1/discovery/prometheus:
    id: listPrometheusTargets
    summary: List instances as Prometheus targets
    description: Returns one target group for each instance, in id order, in the format of Prometheus's `http_sd_configs`.
    tag: Registry
    add:
      service: { type: string, maxLength: 256, pattern: *printable, description: Lists only this service. }
      tag: { type: string, description: Lists only the instances with this tag. }
      consistency: { type: string, enum: [LINEARIZABLE, STALE], description: The default is `LINEARIZABLE`. }
    content:
      application/json:
        type: array
        items:
          type: object
          required: [targets, labels]
          properties:
            targets: { type: array, items: { type: string } }
            labels: { type: object, additionalProperties: { type: string } }
  GET /v1/services:
    id: listServices
    summary: List services
    rpc: Registry.ListServices
    add:
      service: { type: string, maxLength: 256, pattern: *printable, description: Lists only this service. }
  GET /v1/watch:
    id: watch
    summary: Watch for changes
    description: >-
      A long poll, which returns the current instances or waits for the next change. With `Accept: text/event-stream`
      it is a stream of server-sent events instead, each with one WatchResponse as its data.
    rpc: Registry.Watch
    request: [WatchOpen]
    omit: [watcher]
    add:
      wait: { type: string, pattern: "^[0-9]+(ms|s|m)$", default: 30s, description: "The longest wait of a long poll, at most 55 s." }
    content:
      application/json:
        type: object
        required: [updates]
        properties:
          updates: { type: array, items: { $ref: "#/components/schemas/WatchResponse" } }
      text/event-stream: { type: string }

  PUT /v1/balancers/{id}: { id: join, summary: Join the roster, rpc: Deploys.Join, errors: [409] }
  DELETE /v1/balancers/{id}: { id: leave, summary: Leave the roster, rpc: Deploys.Leave, errors: [409] }
  POST /v1/balancers/{id}/acknowledge:
    { id: acknowledge, summary: Report a participant's state, rpc: Deploys.Acknowledge, required: [seq], errors: [409] }
  GET /v1/balancers: { id: listParticipants, summary: List the roster, rpc: Deploys.ListParticipants, errors: [409] }
  POST /v1/instances/{id}/wait:
    { id: waitReady, summary: Wait until an instance is in rotation, rpc: Deploys.WaitReady, errors: [409] }
  POST /v1/instances/{id}/drain: { id: drain, summary: Drain an instance and wait, rpc: Deploys.Drain, errors: [409] }
  GET /v1/services/{service}/settings:
    { id: getServiceSettings, summary: Get a service's settings, rpc: Settings.GetSettings, tag: Deploys, errors: [409] }
  PATCH /v1/services/{service}/settings:
    { id: setServiceSettings, summary: Change a service's settings, rpc: Settings.UpdateSettings, tag: Deploys, errors: [409] }
  GET /v1/settings:
    { id: listServiceSettings, summary: List the settings of all services, rpc: Settings.ListSettings, tag: Deploys, errors: [409] }
  POST /v1/settings/wait: { id: waitSettings, summary: Wait until settings are applied, rpc: Deploys.WaitSettings, errors: [409] }

  PUT /v1/services/{service}/routes: { id: setRoutes, summary: Change a service's routes, rpc: Routes.SetRoutes, errors: [409] }
  GET /v1/routes: { id: listRoutes, summary: List the routes, rpc: Routes.ListRoutes, errors: [409] }

  GET /v1/tables/{table}/rows: { id: readRows, summary: Read or follow a table, rpc: Tables.ReadRows, errors: [409] }
  POST /v1/tables/{table}/rows: { id: writeRows, summary: Change rows of a table, rpc: Tables.WriteRows, errors: [409, 412] }
  POST /v1/tables/{table}/restore: { id: restoreRows, summary: Add rows from a backup, rpc: Tables.RestoreRows, errors: [409] }
  POST /v1/tables/{table}/wait: { id: waitTable, summary: Wait until a table is served, rpc: Tables.WaitTable, errors: [409] }
  POST /v1/reports: { id: report, summary: Report a balancer's state, rpc: Tables.Report, required: [acknowledgement], errors: [409] }
  GET /v1/reports: { id: listReports, summary: List the reports of the balancers, rpc: Tables.ListReports, errors: [409] }

  POST /v1/services/{service}/deploys:
    { id: startDeploy, summary: Start a deploy, rpc: Rollouts.StartDeploy, required: [version], errors: [409] }
  POST /v1/services/{service}/promote: { id: promoteDeploy, summary: Promote a deploy, rpc: Rollouts.PromoteDeploy, errors: [409] }
  POST /v1/services/{service}/rollback: { id: rollBackDeploy, summary: Roll back a deploy, rpc: Rollouts.RollBackDeploy, errors: [409] }
  PUT /v1/services/{service}/pause:
    { id: setPause, summary: "Pause, stop or resume a service", rpc: Pauses.SetPause, required: [state], errors: [409] }
  GET /v1/deploys: { id: listDeploys, summary: List versions and deploys, rpc: Rollouts.ListDeploys, errors: [409] }
  PUT /v1/services/{service}/followers/{id}: { id: follow, summary: Follow a service's deploys, rpc: Rollouts.Follow, errors: [409] }

  GET /v1/instances/{id}/rotation:
    { id: getRotation, summary: Get an instance's state at each balancer, rpc: Overview.GetRotation, errors: [409] }
  GET /v1/rotation: { id: listRotation, summary: Summarise the states at the balancers, rpc: Overview.ListRotation, errors: [409] }
  GET /v1/traffic: { id: listTraffic, summary: Get the rate and failures of services, rpc: Traffic.ListTraffic, errors: [409] }
  GET /v1/barriers: { id: listBarriers, summary: List current and recent barriers, rpc: Overview.ListBarriers, errors: [409] }
  GET /v1/cluster: { id: listNodes, summary: Get the status of every node, rpc: Overview.ListNodes }
  POST /v1/cluster/leader: { id: moveLeader, summary: Transfer leadership through any node, rpc: Overview.MoveLeader, errors: [409] }

  GET /v1/status: { id: getStatus, summary: Get this node's status, rpc: Admin.Status }
  GET /v1/members: { id: listMembers, summary: List the members, rpc: Admin.Members }
  POST /v1/members:
    id: addLearner
    summary: Add a learner
    rpc: Admin.AddLearner
    request: [Member]
    omit: [role]
    required: [id, peer, grpc, rest]
    errors: [409]
  POST /v1/members/{id}/promote: { id: promote, summary: Promote a learner, rpc: Admin.Promote, errors: [409] }
  DELETE /v1/members/{id}: { id: removeMember, summary: Remove a member, rpc: Admin.RemoveMember, errors: [409] }
  POST /v1/leader/transfer: { id: transferLeadership, summary: Transfer leadership, rpc: Admin.TransferLeadership, errors: [409] }
  POST /v1/leases/release: { id: releaseLeases, summary: End a delayed mass expiry, rpc: Admin.ReleaseLeases, errors: [409] }
  POST /v1/snapshot: { id: snapshot, summary: Take a Raft snapshot, rpc: Admin.Snapshot, errors: [409] }
  GET /v1/snapshot:
    id: backup
    summary: Download a backup
    rpc: Admin.Backup
    content:
      application/octet-stream: {}
  POST /v1/snapshot/restore:
    { id: restore, summary: Restore instances from a backup, rpc: Admin.Restore, required: [instances], errors: [409] }

  POST /v1/tokens:
    id: createToken
    summary: Create a token
    rpc: Auth.CreateToken
    required: [name, grants]
    strict: true
    status: 201
    errors: [409]
  GET /v1/tokens: { id: listTokens, summary: List the tokens, rpc: Auth.ListTokens }
  DELETE /v1/tokens/{name}: { id: revokeToken, summary: Revoke a token, rpc: Auth.RevokeToken, errors: [409] }
  POST /v1/admin/restore-tokens:
    { id: restoreTokens, summary: Restore tokens from a backup, rpc: Auth.RestoreTokens, required: [tokens], errors: [409] }
  GET /v1/whoami: { id: whoAmI, summary: Get the caller's identity, rpc: Auth.WhoAmI }

  GET /v1/hosts: { id: listHosts, summary: List the hosts and invitations, rpc: Hosts.ListHosts, errors: [409] }
  DELETE /v1/hosts/{name}: { id: removeHost, summary: Remove a host, rpc: Hosts.RemoveHost, errors: [409] }
  POST /v1/invitations:
    { id: createInvitation, summary: Store an invitation, rpc: Hosts.CreateInvitation, required: [secretSha256, uses, ttlMs], errors: [409] }
  DELETE /v1/invitations/{id}: { id: revokeInvitation, summary: Revoke an invitation, rpc: Hosts.RevokeInvitation, errors: [409] }
  POST /v1/service-tokens/{service}:
    { id: addServiceToken, summary: Add a token for a host's service, rpc: Hosts.AddServiceToken, required: [tokenSha256], errors: [409] }
  DELETE /v1/service-tokens/{service}:
    { id: revokeServiceTokens, summary: Revoke the tokens of a host's service, rpc: Hosts.RevokeServiceTokens, errors: [409] }
  POST /v1/join:
    id: joinHost
    summary: Add a host with an invitation
    rpc: Admission.JoinHost
    tag: Hosts
    open: true
    required: [secret, name, address, hostToken, balancerTokenSha256, nowMs]
    errors: [400, 409, 413, 429, 500, 503, 504, 507]

  GET /livez: { id: livez, summary: Check that the process runs, tag: Node, open: true, content: &text { text/plain: { type: string } } }
  GET /healthz: { id: healthz, summary: The same as /livez, tag: Node, open: true, content: *text }
  GET /readyz:
    id: readyz
    summary: Check that the node can serve linearizable reads
    tag: Node
    open: true
    add:
      verbose: { type: string, description: "With any value, lists each check." }
    content: *text
    errors: [400]
    responses:
      "503": { description: The reason that the node is not ready., content: { text/plain: { schema: { type: string } } } }
  GET /metrics: { id: metrics, summary: Get the Prometheus metrics, tag: Node, content: *text }
  GET /openapi.json: { id: openapi, summary: Get this document, tag: Node, open: true, content: { application/json: { type: object } } }

  POST /api/v1/services/register:
    id: legacyRegister
    summary: Register an instance
    tag: Legacy
    add:
      id: &required { type: string, minLength: 1, maxLength: 256, pattern: *printable }
      serviceName: *required
      host: { type: string, maxLength: 256, pattern: *visible }
      port: { type: integer, minimum: 0, maximum: 65535 }
      url: { type: string, pattern: *http, examples: ["http://127.0.0.1:9000"] }
      healthPath: { type: string, minLength: 1, pattern: *visible, examples: [/health] }
    required: [id, serviceName, url, healthPath]
    status: 201
    content:
      application/json: { $ref: "#/components/schemas/LegacyInstance" }
  POST /api/v1/services/heartbeat/{id}: { id: legacyHeartbeat, summary: Renew a lease, tag: Legacy, add: { id: { type: string } } }
  DELETE /api/v1/services/deregister/{id}:
    { id: legacyDeregister, summary: Deregister an instance, tag: Legacy, add: { id: { type: string } }, status: 204 }
  GET /api/v1/services:
    id: legacyList
    summary: List the instances that are up
    tag: Legacy
    content: &instances
      application/json: { type: array, items: { $ref: "#/components/schemas/LegacyInstance" } }
  GET /api/v1/services/{service}/healthy:
    id: legacyListService
    summary: List the instances of a service that are up
    tag: Legacy
    add: { service: *required }
    content: *instances
  GET /actuator/health:
    id: legacyHealth
    summary: Check that the process runs
    tag: Legacy
    open: true
    content:
      application/json: { type: object, properties: { status: { const: UP } } }
  GET /actuator/info:
    id: legacyInfo
    summary: Get the program's name and version
    tag: Legacy
    open: true
    content:
      application/json:
        type: object
        properties:
          app: { type: object, properties: { name: { type: string }, version: { type: string } } }
  GET /actuator/prometheus: { id: legacyMetrics, summary: The same as /metrics, tag: Legacy, content: *text }
