# Every call of a node's client ports, by SERVICE.METHOD. `UPDATE=1 cargo test -p proto` generates the node's routes, the
# SDK's requests and openapi.json from this file and the .proto files. See "Add a call" in docs/internals/contributing.md.
#
#   label   The `operation` label of the node's metrics, or null for a call that is not measured.
#   grant   What the caller needs: a `Grant` of src/calls.rs. The node's access test tries each call with every role.
#   limit   none; stream, if the call can wait; or large, if the response grows with the catalog and so is compressed.
#   sdk     How the SDK sends the call, or null if it does not.
#   rest    The REST routes, with their OpenAPI descriptions.
#
# tests/it/table.rs describes the optional keys. `Discovery` and `Node` have no gRPC service.

Registry.Register:
  label: register
  grant: register
  limit: none
  custom: [rest]
  sdk: { label: register, retry: numbered, rest: custom }
  rest:
    PUT /v1/instances/{id}:
      id: register
      summary: Register an instance
      request: [Instance, RegisterRequest]
      omit: [instance, reg_rev, mod_rev, changed]
      required: [service, url]
      status: 201
      errors: [409, 412]

Registry.Heartbeat:
  label: heartbeat
  grant: register
  limit: none
  custom: [rest]
  sdk: { label: heartbeat, retry: safe, rest: custom }
  rest:
    POST /v1/instances/{id}/heartbeat:
      id: heartbeat
      summary: Renew a lease
      description: Renews one lease. Fails with LEASE_LOST if the client must register again.
      request: [Beat]

Registry.SetStatus:
  label: set_status
  grant: register_or_operate
  limit: none
  sdk: { label: set_status, retry: numbered }
  rest:
    PUT /v1/instances/{id}/status:
      id: setStatus
      summary: Set an instance's status
      required: [status]
      errors: [409]

Registry.Deregister:
  label: deregister
  grant: register
  limit: none
  sdk: { label: deregister, retry: numbered }
  rest:
    DELETE /v1/instances/{id}:
      id: deregister
      summary: Deregister an instance
      errors: [409]

Registry.Get:
  label: get
  grant: read
  limit: none
  reads: url
  sdk: { label: get, retry: read }
  rest:
    GET /v1/instances/{id}:
      id: getInstance
      summary: Get an instance

Registry.List:
  label: list
  grant: visible
  limit: large
  sdk: { label: get_healthy_services, retry: read, rest: custom }
  rest: {}

Registry.ListServices:
  label: list_services
  grant: visible
  limit: large
  custom: [rest]
  sdk: { label: list_services, retry: read }
  rest:
    GET /v1/services:
      id: listServices
      summary: List services
      add:
        service: { type: string, maxLength: 256, pattern: &printable '^[^\x00-\x1f\x7f-\x9f]*$', description: Lists only this service. }

Registry.History:
  label: history
  grant: read
  limit: large
  sdk: null
  rest: {}

Registry.Watch:
  label: watch
  grant: visible
  limit: stream
  custom: [grpc, rest]
  sdk: null
  rest:
    GET /v1/watch:
      id: watch
      summary: Watch for changes
      description: >-
        A long poll, which returns the current instances or waits for the next change. With `Accept: text/event-stream`
        it is a stream of server-sent events instead, each with one WatchResponse as its data.
      request: [WatchOpen]
      omit: [watcher]
      add:
        wait: { type: string, pattern: "^[0-9]+(ms|s|m)$", default: 30s, description: "The longest wait of a long poll, at most 55 s." }
        history: { type: string, description: "The history position that came with the revision, or `none` to ask for the first." }
      content:
        application/json:
          type: object
          required: [updates]
          properties:
            updates: { type: array, items: { $ref: "#/components/schemas/WatchResponse" } }
            history: { type: string, description: "The history position of the updates, if the request has `history`." }
            historyLost: { type: boolean, description: "The cluster's history lacks the position of the request." }
        text/event-stream: { type: string }

Registry.Pipeline:
  label: pipeline
  grant: register
  limit: stream
  custom: [grpc]
  sdk: null
  rest: {}

Catalog.ListInstances:
  label: list
  grant: visible
  limit: large
  custom: [rest]
  sdk: { label: get_healthy_services, retry: read, rest: custom }
  rest:
    GET /v1/instances:
      id: listInstances
      summary: List instances
      description: &paged Lists instances in id order. The list is complete unless the request has `page_size` or `page_token`.
      tag: Registry
      errors: [410]
    GET /v1/services/{service}:
      id: listServiceInstances
      summary: List the instances of a service
      description: *paged
      tag: Registry
      errors: [410]

Catalog.InstanceHistory:
  label: history
  grant: read
  limit: large
  reads: url
  sdk: { label: history, retry: read }
  rest:
    GET /v1/instances/{id}/history:
      id: getHistory
      summary: List the changes of an instance
      description: Returns the changes that are still in the responding node's history, with the identity that made each.
      tag: Registry

Deploys.Join:
  label: join
  grant: balance
  limit: none
  sdk: { label: roster, retry: safe }
  rest:
    PUT /v1/balancers/{id}: { id: join, summary: Join the roster, errors: [409] }

Deploys.Leave:
  label: leave
  grant: balance_or_operate
  limit: none
  sdk: { label: roster, retry: safe }
  rest:
    DELETE /v1/balancers/{id}: { id: leave, summary: Leave the roster, errors: [409] }

Deploys.Acknowledge:
  label: acknowledge
  grant: balance
  limit: none
  sdk: { label: acknowledge, retry: safe }
  rest:
    POST /v1/balancers/{id}/acknowledge:
      { id: acknowledge, summary: Report a participant's state, required: [seq], errors: [409] }

Deploys.ListParticipants:
  label: list_participants
  grant: visible
  limit: none
  sdk: { label: roster, retry: read }
  rest:
    GET /v1/balancers: { id: listParticipants, summary: List the roster, errors: [409] }

Deploys.WaitReady:
  label: wait_ready
  grant: read
  limit: stream
  sdk: { label: barrier, retry: read, waitMs: self.deadline_ms() }
  rest:
    POST /v1/instances/{id}/wait:
      { id: waitReady, summary: Wait until an instance is in rotation, errors: [409] }

Deploys.Drain:
  label: drain
  grant: register_or_operate
  limit: stream
  sdk: { label: barrier, retry: safe, waitMs: drain_ms(self.deadline_ms()) }
  rest:
    POST /v1/instances/{id}/drain: { id: drain, summary: Drain an instance and wait, errors: [409] }

Owners.Retire:
  label: retire
  grant: register
  limit: stream
  sdk: { label: barrier, retry: safe, waitMs: drain_ms(self.deadline_ms()) }
  rest:
    POST /v1/instances/{id}/retire: { id: retire, summary: Drain an instance for good and wait, errors: [409] }

Deploys.WaitSettings:
  label: wait_settings
  grant: visible
  limit: stream
  sdk: { label: barrier, retry: read, waitMs: self.deadline_ms() }
  rest:
    POST /v1/settings/wait: { id: waitSettings, summary: Wait until settings are applied, errors: [409] }

Settings.GetSettings:
  label: get_settings
  grant: read
  limit: none
  sdk: { label: settings, retry: read }
  rest:
    GET /v1/services/{service}/settings:
      { id: getServiceSettings, summary: Get a service's settings, tag: Deploys, errors: [409] }

Settings.UpdateSettings:
  label: set_settings
  grant: operate # `register` allows a change of only `internal`.
  limit: none
  sdk: { label: settings, retry: safe }
  rest:
    PATCH /v1/services/{service}/settings:
      { id: setServiceSettings, summary: Change a service's settings, tag: Deploys, errors: [409] }

Settings.ListSettings:
  label: list_settings
  grant: visible
  limit: stream
  sdk: { label: settings, retry: read, waitMs: self.wait_ms }
  rest:
    GET /v1/settings:
      { id: listServiceSettings, summary: List the settings of all services, tag: Deploys, errors: [409] }

Routes.SetRoutes:
  label: set_routes
  grant: register_or_operate # It also needs `route` for the hosts.
  limit: none
  sdk: { label: routes, retry: safe, waitMs: set_routes_ms(self) }
  rest:
    PUT /v1/services/{service}/routes: { id: setRoutes, summary: Change a service's routes, errors: [409] }

Routes.ListRoutes:
  label: list_routes
  grant: visible
  limit: none
  sdk: { label: routes, retry: read }
  rest:
    GET /v1/routes: { id: listRoutes, summary: List the routes, errors: [409] }

Tables.ReadRows:
  label: read_rows
  grant: visible
  limit: stream
  sdk: { label: tables, retry: read, waitMs: self.wait_ms }
  rest:
    GET /v1/tables/{table}/rows: { id: readRows, summary: Read or follow a table, errors: [409] }

Tables.WriteRows:
  label: write_rows
  grant: certificates
  limit: none
  sdk: { label: tables, retry: safe } # The SDK numbers every request.
  rest:
    POST /v1/tables/{table}/rows: { id: writeRows, summary: Change rows of a table, errors: [409, 412] }

Tables.RestoreRows:
  label: restore_rows
  grant: admin
  limit: none
  sdk: { label: restore, retry: safe }
  rest:
    POST /v1/tables/{table}/restore: { id: restoreRows, summary: Add rows from a backup, errors: [409] }

Tables.WaitTable:
  label: wait_table
  grant: visible
  limit: stream
  sdk: { label: barrier, retry: read, waitMs: self.deadline_ms() }
  rest:
    POST /v1/tables/{table}/wait: { id: waitTable, summary: Wait until a table is served, errors: [409] }

Tables.Sync:
  label: watch
  grant: visible
  limit: stream
  custom: [grpc, rest]
  sdk: null
  rest:
    GET /v1/sync:
      id: sync
      summary: Follow a participant's feed
      description: A long poll, which returns the messages of the next step within about a second.
      content:
        application/json:
          type: object
          required: [messages]
          properties:
            messages: { type: array, items: { $ref: "#/components/schemas/SyncResponse" } }

Tables.Report:
  label: acknowledge
  grant: balance
  limit: none
  sdk: { label: acknowledge, retry: safe }
  rest:
    POST /v1/reports: { id: report, summary: Report a balancer's state, required: [acknowledgement], errors: [409] }

Tables.ListReports:
  label: list_reports
  grant: visible
  limit: none
  sdk: { label: roster, retry: read }
  rest:
    GET /v1/reports: { id: listReports, summary: List the reports of the balancers, errors: [409] }

Rollouts.StartDeploy:
  label: deploy
  grant: deploy
  limit: none
  sdk: { label: deploys, retry: safe }
  rest:
    POST /v1/services/{service}/deploys:
      { id: startDeploy, summary: Start a deploy, required: [version], errors: [409] }

Rollouts.PromoteDeploy:
  label: promote
  grant: deploy
  limit: none
  sdk: { label: deploys, retry: safe }
  rest:
    POST /v1/services/{service}/promote: { id: promoteDeploy, summary: Promote a deploy, errors: [409] }

Rollouts.RollBackDeploy:
  label: rollback
  grant: deploy
  limit: none
  sdk: { label: deploys, retry: safe }
  rest:
    POST /v1/services/{service}/rollback: { id: rollBackDeploy, summary: Roll back a deploy, errors: [409] }

DeployCommands.AbortCommand:
  label: abort_command
  grant: deploy
  limit: none
  sdk: { label: deploys, retry: safe }
  rest:
    POST /v1/services/{service}/abort-command: { id: abortCommand, summary: Stop the command before a deploy, errors: [409] }

Rollouts.ListDeploys:
  label: list_deploys
  grant: visible
  limit: none
  sdk: { label: deploys, retry: read }
  rest:
    GET /v1/deploys: { id: listDeploys, summary: List versions and deploys, errors: [409] }

Rollouts.Follow:
  label: follow
  grant: register
  limit: stream
  sdk: { label: deploys, retry: read, waitMs: follow_ms(self) }
  rest:
    PUT /v1/services/{service}/followers/{id}: { id: follow, summary: Follow a service's deploys, errors: [409] }

Placements.ListPlacements:
  label: list_placements
  grant: visible
  limit: none
  sdk: { label: deploys, retry: read }
  rest:
    GET /v1/placements: { id: listPlacements, summary: List the hosts that should run each service, errors: [409] }

Placements.RemovePlacement:
  label: remove_placement
  grant: register_or_operate
  limit: none
  sdk: { label: deploys, retry: safe }
  rest:
    DELETE /v1/services/{service}/placements/{host}: { id: removePlacement, summary: End a placement, errors: [409] }

Placements.RestartService:
  label: restart
  grant: deploy
  limit: none
  sdk: { label: deploys, retry: safe }
  rest:
    POST /v1/services/{service}/restart: { id: restartService, summary: Restart a service, errors: [409] }

Placements.ListUnservedRoutes:
  label: list_unserved_routes
  grant: visible
  limit: none
  reads: nothing
  sdk: { label: routes, retry: read }
  rest:
    GET /v1/unserved-routes: { id: listUnservedRoutes, summary: List the routes without an instance, errors: [409] }

Jobs.GetJob:
  label: get_job
  grant: read
  limit: none
  sdk: { label: deploys, retry: read }
  rest:
    GET /v1/services/{service}/job: { id: getJob, summary: Get a job and its runs, errors: [409] }

Jobs.RequestRun:
  label: request_run
  grant: deploy
  limit: none
  sdk: { label: deploys, retry: safe }
  rest:
    POST /v1/services/{service}/job/runs: { id: requestRun, summary: Run a job now, errors: [409] }

Jobs.ClaimRun:
  label: claim_run
  grant: register
  limit: none
  sdk: { label: deploys, retry: safe }
  rest:
    PUT /v1/services/{service}/job/claims/{claim}:
      id: claimRun
      summary: Take, keep or end a run of a job
      required: [step, host, schedule, ttlMs]
      errors: [409]

Availability.ListServiceStates:
  label: list_service_states
  grant: visible
  limit: none
  sdk: { label: routes, retry: read }
  rest:
    GET /v1/service-states: { id: listServiceStates, summary: List the state of each service, errors: [409] }

Availability.ListLosses:
  label: list_losses
  grant: visible
  limit: none
  sdk: { label: routes, retry: read }
  rest:
    POST /v1/losses: { id: listLosses, summary: List what would have no ready instance without some hosts, errors: [409] }

Availability.ListAbsentBalancers:
  label: list_absent_balancers
  grant: visible
  limit: none
  reads: nothing
  sdk: { label: deploys, retry: read }
  rest:
    GET /v1/absent-balancers: { id: listAbsentBalancers, summary: List the lost and stopped balancers, errors: [409] }

Logs.ListLogSources:
  label: list_log_sources
  grant: logs
  limit: none
  sdk: { label: deploys, retry: read }
  rest:
    GET /v1/services/{service}/logs: { id: listLogSources, summary: List the supervisors that offer output, errors: [409] }

Logs.ReadLogs:
  label: read_logs
  grant: logs
  limit: stream
  sdk: { label: deploys, retry: read, waitMs: "4_500" }
  rest:
    GET /v1/services/{service}/logs/{id}: { id: readLogs, summary: Read a supervisor's output, errors: [409] }

Logs.ServeLogs:
  label: serve_logs
  grant: register
  limit: stream
  sdk: { label: deploys, retry: read, waitMs: self.wait_ms }
  rest:
    PUT /v1/services/{service}/logs/{id}: { id: serveLogs, summary: Offer a supervisor's output, errors: [409] }

Keys.GetKey:
  label: get_key
  grant: key_read
  limit: none
  sdk: { label: keys, retry: read }
  rest:
    GET /v1/key: { id: getKey, summary: Read a key, required: [key], errors: [409] }

Keys.ListKeys:
  label: list_keys
  grant: key_read
  limit: none
  sdk: { label: keys, retry: read }
  rest:
    GET /v1/keys: { id: listKeys, summary: List keys, errors: [409, 410] }

Keys.PutKey:
  label: put_key
  grant: key_write
  limit: none
  custom: [rest]
  sdk: { label: keys, retry: numbered }
  rest:
    PUT /v1/key: { id: putKey, summary: Write a key, required: [key], errors: [409, 412] }

Keys.DeleteKey:
  label: delete_key
  grant: key_write
  limit: none
  sdk: { label: keys, retry: numbered }
  rest:
    DELETE /v1/key: { id: deleteKey, summary: Delete keys, errors: [409, 412] }

Keys.Transact:
  label: transact
  grant: key_write
  limit: none
  sdk: { label: keys, retry: numbered }
  rest:
    POST /v1/keys/transaction: { id: transact, summary: Run a transaction, required: [operations], errors: [409] }

Keys.BatchKeys:
  label: batch_keys
  grant: key_read
  limit: none
  sdk: { label: keys, retry: safe } # The SDK numbers every write.
  rest:
    POST /v1/keys/batch: { id: batchKeys, summary: Read and write several keys, errors: [409] }

Keys.WatchKeys:
  label: watch_keys
  grant: key_read
  limit: stream
  sdk: { label: keys, retry: read, waitMs: self.wait_ms }
  rest:
    GET /v1/keys/watch: { id: watchKeys, summary: Watch keys, errors: [409] }

Locks.CreateSession:
  label: create_session
  grant: key_write
  limit: none
  sdk: { label: locks, retry: numbered }
  rest:
    POST /v1/sessions: { id: createSession, summary: Create a session, required: [ttlMs], errors: [409] }

Locks.RenewSession:
  label: renew_session
  grant: key_write
  limit: none
  sdk: { label: locks, retry: safe }
  rest:
    POST /v1/sessions/{id}/renew: { id: renewSession, summary: Renew a session, errors: [409] }

Locks.EndSession:
  label: end_session
  grant: key_write
  limit: none
  sdk: { label: locks, retry: safe }
  rest:
    DELETE /v1/sessions/{id}: { id: endSession, summary: End a session, errors: [409] }

Locks.ListSessions:
  label: list_sessions
  grant: key_read
  limit: none
  sdk: { label: locks, retry: read }
  rest:
    GET /v1/sessions: { id: listSessions, summary: List sessions, errors: [409] }

Locks.AcquireLock:
  label: acquire_lock
  grant: key_write
  limit: stream
  sdk: { label: locks, retry: safe, waitMs: self.wait_ms }
  rest:
    POST /v1/locks/acquire: { id: acquireLock, summary: Acquire a lock, required: [key, session], errors: [404, 409] }

Locks.ReleaseLock:
  label: release_lock
  grant: key_write
  limit: none
  sdk: { label: locks, retry: safe }
  rest:
    POST /v1/locks/release: { id: releaseLock, summary: Release a lock, required: [key, session], errors: [409] }

Locks.ListLocks:
  label: list_locks
  grant: key_read
  limit: none
  sdk: { label: locks, retry: read }
  rest:
    GET /v1/locks: { id: listLocks, summary: List the held and the delayed locks, errors: [409] }

Locks.EndLockWait:
  label: end_lock_wait
  grant: admin
  limit: none
  sdk: { label: locks, retry: safe }
  rest:
    POST /v1/locks/end-wait: { id: endLockWait, summary: End the wait after a recovery, errors: [409] }

Pauses.SetPause:
  label: set_pause
  grant: operate
  limit: none
  sdk: { label: tables, retry: safe } # The SDK numbers every request.
  rest:
    PUT /v1/services/{service}/pause:
      { id: setPause, summary: "Pause, stop or resume a service", required: [state], errors: [409] }

Alarms.ClearAlarm:
  label: clear_alarm
  grant: admin
  limit: none
  sdk: { label: clear_alarm, retry: safe }
  rest:
    POST /v1/alarm/clear: { id: clearAlarm, summary: Clear the alarm about a rollback, errors: [409] }

Traffic.ListTraffic:
  label: list_traffic
  grant: visible
  limit: none
  sdk: { label: traffic, retry: read }
  rest:
    GET /v1/traffic: { id: listTraffic, summary: Get the rate and failures of services, errors: [409] }

Overview.GetRotation:
  label: get_rotation
  grant: read
  limit: none
  sdk: null
  rest:
    GET /v1/instances/{id}/rotation:
      { id: getRotation, summary: Get an instance's state at each balancer, errors: [409] }

Overview.ListRotation:
  label: list_rotation
  grant: visible
  limit: none
  sdk: { label: tables, retry: safe }
  rest:
    GET /v1/rotation: { id: listRotation, summary: Summarise the states at the balancers, errors: [409] }

Overview.ListBarriers:
  label: list_barriers
  grant: visible
  limit: none
  sdk: null
  rest:
    GET /v1/barriers: { id: listBarriers, summary: List current and recent barriers, errors: [409] }

Overview.ListNodes:
  label: list_nodes
  grant: monitor
  limit: none
  sdk: null
  rest:
    GET /v1/cluster: { id: listNodes, summary: Get the status of every node }

Overview.MoveLeader:
  label: move_leader
  grant: admin
  limit: none
  sdk: null
  rest:
    POST /v1/cluster/leader: { id: moveLeader, summary: Transfer leadership through any node, errors: [409] }

Admin.Status:
  label: status
  grant: monitor
  limit: none
  reads: nothing
  sdk: { label: status, retry: read, configuredOnly: true }
  rest:
    GET /v1/status: { id: getStatus, summary: Get this node's status }

Admin.Members:
  label: members
  grant: any
  limit: none
  reads: nothing
  sdk: { label: members, retry: read }
  rest:
    GET /v1/members: { id: listMembers, summary: List the members }

Admin.AddLearner:
  label: change_members
  grant: admin
  limit: none
  custom: [rest]
  sdk: { label: change_members, retry: never, rest: custom }
  rest:
    POST /v1/members:
      id: addLearner
      summary: Add a learner
      request: [Member]
      omit: [role]
      required: [id, peer, grpc, rest]
      errors: [409]

Admin.Promote:
  label: change_members
  grant: admin
  limit: none
  custom: [rest]
  sdk: { label: change_members, retry: never, rest: query }
  rest:
    POST /v1/members/{id}/promote: { id: promote, summary: Promote a learner, errors: [409] }

Admin.RemoveMember:
  label: change_members
  grant: admin
  limit: none
  custom: [rest]
  sdk: { label: change_members, retry: never }
  rest:
    DELETE /v1/members/{id}: { id: removeMember, summary: Remove a member, errors: [409] }

Admin.TransferLeadership:
  label: change_members
  grant: admin
  limit: none
  sdk: { label: change_members, retry: never, rest: query }
  rest:
    POST /v1/leader/transfer: { id: transferLeadership, summary: Transfer leadership, errors: [409] }

Admin.ReleaseLeases:
  label: release_leases
  grant: admin
  limit: none
  sdk: { label: release_leases, retry: never, rest: query } # A retry would report that no leases were released.
  rest:
    POST /v1/leases/release: { id: releaseLeases, summary: End a delayed mass expiry, errors: [409] }

Admin.Snapshot:
  label: snapshot
  grant: admin
  limit: none
  sdk: { label: snapshot, retry: never, rest: query, configuredOnly: true }
  rest:
    POST /v1/snapshot: { id: snapshot, summary: Take a Raft snapshot, errors: [409] }

Admin.Backup:
  label: backup
  grant: admin
  limit: large
  custom: [grpc, rest]
  sdk: null
  rest:
    GET /v1/snapshot:
      id: backup
      summary: Download a backup
      content:
        application/octet-stream: {}

Admin.Restore:
  label: restore
  grant: admin
  limit: none
  reads: json
  sdk: { label: restore, retry: never } # A retry would count the records of the first attempt as already present.
  rest:
    POST /v1/snapshot/restore:
      { id: restore, summary: Restore instances from a backup, required: [instances], errors: [409] }

Auth.CreateToken:
  label: create_token
  grant: admin
  limit: none
  custom: [rest]
  sdk: { label: tokens, retry: never } # A retry would find the name taken.
  rest:
    POST /v1/tokens:
      id: createToken
      summary: Create a token
      required: [name, grants]
      strict: true
      status: 201
      errors: [409]

Auth.ListTokens:
  label: list_tokens
  grant: admin
  limit: none
  sdk: { label: tokens, retry: read }
  rest:
    GET /v1/tokens: { id: listTokens, summary: List the tokens }

Auth.RevokeToken:
  label: revoke_token
  grant: admin
  limit: none
  sdk: { label: tokens, retry: never } # A retry would report that the token was not found.
  rest:
    DELETE /v1/tokens/{name}: { id: revokeToken, summary: Revoke a token, errors: [409] }

Auth.RestoreTokens:
  label: restore_tokens
  grant: admin
  limit: none
  reads: json
  sdk: { label: tokens, retry: safe }
  rest:
    POST /v1/admin/restore-tokens:
      { id: restoreTokens, summary: Restore tokens from a backup, required: [tokens], errors: [409] }

Auth.WhoAmI:
  label: who_am_i
  grant: any
  limit: none
  sdk: { label: tokens, retry: read, configuredOnly: true }
  rest:
    GET /v1/whoami: { id: whoAmI, summary: Get the caller's identity }

Hosts.ListHosts:
  label: list_hosts
  grant: admin
  limit: none
  sdk: { label: members, retry: read }
  rest:
    GET /v1/hosts: { id: listHosts, summary: List the hosts and invitations, errors: [409] }

Hosts.RemoveHost:
  label: remove_host
  grant: admin # A host may also remove itself.
  limit: none
  sdk: { label: change_members, retry: safe }
  rest:
    DELETE /v1/hosts/{name}: { id: removeHost, summary: Remove a host, errors: [409] }

Hosts.CreateInvitation:
  label: create_invitation
  grant: admin
  limit: none
  sdk: { label: tokens, retry: safe }
  rest:
    POST /v1/invitations:
      { id: createInvitation, summary: Store an invitation, required: [secretSha256, uses, ttlMs], errors: [409] }

Hosts.RevokeInvitation:
  label: revoke_invitation
  grant: admin
  limit: none
  sdk: { label: tokens, retry: safe }
  rest:
    DELETE /v1/invitations/{id}: { id: revokeInvitation, summary: Revoke an invitation, errors: [409] }

Hosts.AddServiceToken:
  label: add_service_token
  grant: any # It refuses every token but a host's.
  limit: none
  sdk: { label: tokens, retry: safe }
  rest:
    POST /v1/service-tokens/{service}:
      { id: addServiceToken, summary: Add a token for a host's service, required: [tokenSha256], errors: [409] }

Hosts.RevokeServiceTokens:
  label: revoke_service_tokens
  grant: any # It refuses every token but a host's.
  limit: none
  sdk: { label: tokens, retry: safe }
  rest:
    DELETE /v1/service-tokens/{service}:
      { id: revokeServiceTokens, summary: Revoke the tokens of a host's service, errors: [409] }

Backups.ReportBackup:
  label: report_backup
  grant: any # It refuses every token but a host's.
  limit: none
  sdk: { label: tables, retry: safe }
  rest:
    POST /v1/host-backups: { id: reportBackup, summary: Report a host's backup, tag: Hosts, errors: [409] }

Admission.JoinHost:
  label: join_host
  grant: none # It takes an invitation instead.
  limit: none
  custom: [grpc, rest]
  sdk: { label: change_members, retry: safe }
  rest:
    POST /v1/join:
      id: joinHost
      summary: Add a host with an invitation
      tag: Hosts
      required: [secret, name, address, hostToken, balancerTokenSha256, nowMs]
      errors: [400, 409, 413, 429, 500, 503, 504, 507]

ServiceRegistry.RegisterService:
  label: register
  grant: register
  limit: none
  custom: [rest]
  sdk: null
  rest:
    POST /api/v1/services/register:
      id: legacyRegister
      summary: Register an instance
      tag: Legacy
      add:
        id: &required { type: string, minLength: 1, maxLength: 256, pattern: *printable }
        serviceName: *required
        host: { type: string, maxLength: 256, pattern: &visible '^[^\x00-\x20\x7f-\xa0]*$' }
        port: { type: integer, minimum: 0, maximum: 65535 }
        url: { type: string, pattern: '^[Hh][Tt][Tt][Pp][Ss]?://[^\x00-\x20\x7f-\xa0]+$', examples: ["http://127.0.0.1:9000"] }
        healthPath: { type: string, minLength: 1, pattern: *visible, examples: [/health] }
      required: [id, serviceName, url, healthPath]
      status: 201
      content:
        application/json: { $ref: "#/components/schemas/LegacyInstance" }

ServiceRegistry.SendHeartbeat:
  label: heartbeat
  grant: register
  limit: none
  custom: [rest]
  sdk: null
  rest:
    POST /api/v1/services/heartbeat/{id}: { id: legacyHeartbeat, summary: Renew a lease, tag: Legacy, add: { id: { type: string } } }

ServiceRegistry.DeregisterService:
  label: deregister
  grant: register
  limit: none
  custom: [rest]
  sdk: null
  rest:
    DELETE /api/v1/services/deregister/{id}:
      { id: legacyDeregister, summary: Deregister an instance, tag: Legacy, add: { id: { type: string } }, status: 204 }

ServiceRegistry.GetHealthyServices:
  label: list
  grant: visible
  limit: large
  custom: [rest]
  sdk: null
  rest:
    GET /api/v1/services:
      id: legacyList
      summary: List the instances that are up
      tag: Legacy
      content: &instances
        application/json: { type: array, items: { $ref: "#/components/schemas/LegacyInstance" } }
    GET /api/v1/services/: { undocumented: true }
    GET /api/v1/services/{service}/healthy:
      id: legacyListService
      summary: List the instances of a service that are up
      tag: Legacy
      add: { service: *required }
      content: *instances

Discovery.Prometheus:
  label: discovery
  grant: visible
  limit: large
  custom: [rest]
  sdk: null
  rest:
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

Node.Live:
  label: null
  grant: none
  limit: none
  custom: [rest]
  sdk: null
  rest:
    GET /livez: { id: livez, summary: Check that the process runs, content: &text { text/plain: { type: string } } }
    GET /healthz: { id: healthz, summary: The same as /livez, content: *text }

Node.Ready:
  label: null
  grant: none
  limit: none
  custom: [rest]
  sdk: null
  rest:
    GET /readyz:
      id: readyz
      summary: Check that the node can serve linearizable reads
      add:
        verbose: { type: string, description: "With any value, lists each check." }
      content: *text
      errors: [400]
      responses:
        "503": { description: The reason that the node is not ready., content: { text/plain: { schema: { type: string } } } }

Node.Metrics:
  label: null
  grant: monitor
  limit: none
  custom: [rest]
  sdk: null
  rest:
    GET /metrics: { id: metrics, summary: Get the Prometheus metrics, content: *text }
    GET /actuator/prometheus: { id: legacyMetrics, summary: The same as /metrics, tag: Legacy, content: *text }

Node.Openapi:
  label: null
  grant: none
  limit: none
  custom: [rest]
  sdk: null
  rest:
    GET /openapi.json: { id: openapi, summary: Get this document, content: { application/json: { type: object } } }

Node.ActuatorHealth:
  label: null
  grant: none
  limit: none
  custom: [rest]
  sdk: null
  rest:
    GET /actuator/health:
      id: legacyHealth
      summary: Check that the process runs
      tag: Legacy
      content:
        application/json: { type: object, properties: { status: { const: UP } } }

Node.ActuatorInfo:
  label: null
  grant: any
  limit: none
  custom: [rest]
  sdk: null
  rest:
    GET /actuator/info:
      id: legacyInfo
      summary: Get the program's name and version
      tag: Legacy
      content:
        application/json:
          type: object
          properties:
            app: { type: object, properties: { name: { type: string }, version: { type: string } } }
