# What openapi.json has besides the calls of calls.yaml and the messages of the .proto files.
# `UPDATE=1 cargo test -p proto` generates it.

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
    - { name: DeployCommands, description: The commands that run before a deploy. }
    - { name: Placements, description: The hosts that should run each service. }
    - { name: Jobs, description: Scheduled jobs and their runs. }
    - { name: Owners, description: "What only the owner of an instance does." }
    - { name: Availability, description: "What depends on a host, and which balancers are absent." }
    - { name: Logs, description: The output of programs. }
    - { name: Pauses, description: Holding or refusing the requests of a service. }
    - { name: Alarms, description: The alarm about a rollback of the registry. }
    - { name: Keys, description: The key-value store. }
    - { name: Locks, description: Sessions and their locks. }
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
      FollowerCopy: { required: [state] }
      FollowerTaskReport: { required: [state] }
      Instance: { required: [id, service, url] }
      KeyOperation: { required: [action, key] }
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
          cause: { type: string, description: "Tells apart some refusals that have the same code, such as `host_taken`." }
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
  "409": "`REFUSED`: the current state does not allow the call. `SUPERSEDED`: `reg_rev` belongs to an earlier registration. `STALE_SEQUENCE`: `seq` is too old. `LOST_BALANCERS`: a deploy would harm a lost balancer. `UNSUPPORTED`: not all nodes support the call."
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
  Instance.url: &url { pattern: '^[Hh][Tt][Tt][Pp][Ss]?://[^\x00-\x20\x7f-\xa0]+$', examples: ["http://127.0.0.1:9000"] }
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
  RetireRequest.id: *name
  StartDeployRequest.service: *name
  StartDeployRequest.version: { minLength: 1, maxLength: 128, pattern: '^[A-Za-z0-9]\.?([A-Za-z0-9_-]\.?)*$', examples: [v2] }
  StartDeployRequest.steps: { maxItems: 10, uniqueItems: true, items: { minimum: 1, maximum: 100 }, examples: [[10, 50, 100]] }
  StartDeployRequest.hold_ms: &day { maximum: 86400000 }
  StartDeployRequest.max_latency_ms: *day
  StartDeployRequest.start_timeout_ms: { minimum: 1000, maximum: 86400000 }
  StartDeployRequest.max_errors_ppm: { maximum: 1000000 }
  PromoteDeployRequest.service: *name
  RollBackDeployRequest.service: *name
  RestartServiceRequest.service: *name
  RestartServiceRequest.hold_ms: *day
  AbortCommandRequest.service: *name
  GetJobRequest.service: *name
  RequestRunRequest.service: *name
  ClaimRunRequest.service: *name
  ClaimRunRequest.host: *name
  ClaimRunRequest.ttl_ms: { minimum: 10000, maximum: 3600000 }
  RemovePlacementRequest.service: *name
  RemovePlacementRequest.host: *name
  StartDeployRequest.standby_ms: *day
  RestartServiceRequest.start_timeout_ms: { minimum: 1000, maximum: 86400000 }
  StartDeployRequest.checks: &checks { maxItems: 8, items: { maxLength: 256, pattern: '^/([!$-.0-;=?-\[\]-_a-~][!$-;=?-\[\]-_a-~]*)?$' } }
  RestartServiceRequest.checks: *checks
  ListLogSourcesRequest.service: *name
  ReadLogsRequest.service: *name
  ReadLogsRequest.id: *name
  ServeLogsRequest.service: *name
  ServeLogsRequest.id: *name
  FollowRequest.service: *name
  FollowRequest.id: *name
  FollowRequest.copies: { maxItems: 8 }
  GetSettingsRequest.service: *name
  UpdateSettingsRequest.service: *name
  GetRotationRequest.id: *name
  JoinRequest.name: &label { maxLength: 256, pattern: *printable }
  JoinRequest.service: *label
  StartDeployRequest.request_id: *label
  RollBackDeployRequest.to: *label
  ListDeploysRequest.service: *label
  FollowRequest.host: *label
  ServeLogsRequest.host: *label
  FollowerCopy.version: *label
  FollowerProfile.version: *label
  ListPlacementsRequest.service: *label
  ListLossesRequest.service: *label
  ListLossesRequest.hosts: { maxItems: 256, items: *name }
  RestartServiceRequest.request_id: *label
  RequestRunRequest.request_id: { maxLength: 64, pattern: *printable }
  ClaimRunRequest.claim: { minLength: 1, maxLength: 64, pattern: *printable }
  ClaimRunRequest.version: *label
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
  RestartServiceRequest.by: *short
  RestartServiceRequest.why: *short
  RequestRunRequest.by: *short
  RequestRunRequest.why: *short
  AbortCommandRequest.by: *short
  AbortCommandRequest.why: *short
  RemovePlacementRequest.by: *short
  RemovePlacementRequest.why: *short
  RegisterRequest.why: *short
  SetStatusRequest.by: *short
  SetStatusRequest.why: *short
  DeregisterRequest.by: *short
  DeregisterRequest.why: *short
  LeaveRequest.by: *short
  LeaveRequest.why: *short
  DrainRequest.by: *short
  DrainRequest.why: *short
  RetireRequest.by: *short
  RetireRequest.why: *short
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
  RetireRequest.deadline_ms: *deadline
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
  WaitTableRequest.keys: { maxItems: 256, items: &key { maxLength: 1024 } }
  ListReportsRequest.prefix: *key
  ReportRequest.features: &features { maxItems: 32, items: { maxLength: 64 } }
  ReportRequest.listeners: *features
  TableProblem.key: *key
  TableProblem.reason: { maxLength: 512 }
  TrafficBatch.samples: { maxItems: 1000 }
  TrafficSample.service: *name
  TrafficSample.instance_id: *name
  ReadRowsRequest.table: &table { enum: [routes, deploys, certificates, hosts, pauses, placements, orders] }
  WriteRowsRequest.table: *table
  RestoreRowsRequest.table: { enum: [routes, deploys, certificates, hosts, pauses, placements, orders, keys] }
  WaitTableRequest.table: *table
  ListReportsRequest.table: *table
  UpdateSettingsRequest.min_ready: { maximum: 3000 }
  UpdateSettingsRequest.traffic: &shares { maxProperties: 32, propertyNames: *name, additionalProperties: { maximum: 100 }, examples: [{ v1: 90, v2: 10 }] }
  TrafficShares.shares: *shares
  UpdateSettingsRequest.max_requests: { maximum: 1000000 }
  UpdateSettingsRequest.response_timeout_ms: { maximum: 86400000 }
  UpdateSettingsRequest.retry: { pattern: "^(all|none|(connect|stale|broke|sick)(,(connect|stale|broke|sick))*)$", examples: ["connect,stale"] }
  UpdateSettingsRequest.tcp_port: { anyOf: [{ const: 0 }, { minimum: 1024 }], maximum: 65535 }
  UpdateSettingsRequest.tcp_tag: { maxLength: 256, pattern: *printable }
  UpdateSettingsRequest.min_drain_ms: { maximum: 3600000 }
  UpdateSettingsRequest.previous_traffic: { maxItems: 4 }
  ListBarriersRequest.limit: { maximum: 512 }
  CreateTokenRequest.name: &token { pattern: "^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$", examples: [web] }
  CreateTokenRequest.grants: &grants
    minItems: 1
    items:
      anyOf:
        - pattern: '^((read|register|balance|operate|deploy|logs|admin)(:(\*|[^,*\x00-\x1f\x7f-\x9f]{1,256}\*?))?|certificates(:\*)?)$'
        - { pattern: '^route(:(\*|(\*\.)?[A-Za-z0-9_-]+(\.[A-Za-z0-9_-]+)*\.?))?$', maxLength: 259 }
        - pattern: '^kv-(read|write)(:(\*|[^,*\x00-\x1f\x7f-\x9f]{1,256}\*?))?$'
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
  GetKeyRequest.key: &storeKey { minLength: 1, maxLength: 1024, pattern: *printable, examples: [app/mode] }
  ListKeysRequest.prefix: &prefix { maxLength: 1024, pattern: *printable }
  KeyOperation.action: { enum: [get, list, put, put_unless_held, delete, delete_prefix, check_revision, check_fence] }
  TransactRequest.operations: { minItems: 1, maxItems: 128, examples: [[{ action: get, key: app/mode }]] }
  BatchKeysRequest.gets: { maxItems: 256 }
  BatchKeysRequest.puts: { maxItems: 256 }
  CreateSessionRequest.ttl_ms: { minimum: 1000, maximum: 86400000 }
  CreateSessionRequest.lock_delay_ms: *day
  EndSessionRequest.delay_ms: *day
  PutKeyRequest.key: *storeKey
  KeyOperation.key: *storeKey
  AcquireLockRequest.key: *storeKey
  ReleaseLockRequest.key: *storeKey
  DeleteKeyRequest.key: *prefix
  DeleteKeyRequest.prefix: *prefix
  WatchKeysRequest.key: *prefix
  WatchKeysRequest.prefix: *prefix
  ListLocksRequest.prefix: *prefix
  EndLockWaitRequest.key: *prefix
  PutKeyRequest.value: *base64
  KeyOperation.value: *base64
  AcquireLockRequest.value: *base64
  CreateSessionRequest.name: { maxLength: 4096 }
  CreateSessionRequest.host: *label
  RenewSessionRequest.id: *name
  EndSessionRequest.id: &session { minLength: 1, maxLength: 64, pattern: *printable }
  AcquireLockRequest.session: *session
  ReleaseLockRequest.session: *session
  PutKeyRequest.by: *short
  PutKeyRequest.why: *short
  PutKeyRequest.client: *short
  DeleteKeyRequest.by: *short
  DeleteKeyRequest.why: *short
  DeleteKeyRequest.client: *short
  TransactRequest.by: *short
  TransactRequest.why: *short
  TransactRequest.client: *short
  CreateSessionRequest.by: *short
  CreateSessionRequest.why: *short
  CreateSessionRequest.client: *short
  ReleaseLockRequest.by: *short
  ReleaseLockRequest.why: *short
  ReleaseLockRequest.client: *short
  EndSessionRequest.by: *short
  EndSessionRequest.why: *short
  AcquireLockRequest.by: *short
  AcquireLockRequest.why: *short
  EndLockWaitRequest.by: *short
  EndLockWaitRequest.why: *short
