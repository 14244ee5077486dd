//! The client SDK of the service registry. A service uses it to register itself, to discover other services, and to
//! shut down without failing requests.
//!
//! The crate needs a [Tokio](https://docs.rs/tokio) runtime on Unix. It is not the `flux` crate on crates.io, so add it from its
//! repository with `cargo add flux --git URL`.
//!
//! # Serve
//!
//! This program registers itself, serves an axum router, and finishes its open requests on SIGTERM or Ctrl-C:
//!
//! ```no_run
//! use axum::{Router, routing::any};
//! use flux::{Client, Instance};
//!
//! #[tokio::main]
//! async fn main() -> Result<(), flux::Error> {
//!     tracing_subscriber::fmt().init();
//!     let app = Router::new().route("/", any(async |name: String| format!("hello {name}\n")));
//!     Client::from_env()?.serve(Instance::from_env()?, app).with_metrics().await
//! }
//! ```
//!
//! ```sh
//! REGISTRY_ENDPOINTS=http://127.0.0.1:8081,http://127.0.0.1:8181 SERVICE_NAME=pay PORT=9000 cargo run
//! ```
//!
//! With another server, use [`Client::register`] and [`Registration::shutdown`]. Under `registryctl run` or `install`, the same
//! program leaves the registration to its supervisor. See [`Instance::supervised_address`].
//!
//! # Call another service
//!
//! Prefer the balancer's internal listener: with `--uses pay`, a supervised program gets its URL in `PAY_URL`. Direct calls
//! are not judged by deploys, and do not avoid an instance that responds with errors.
//!
//! [`Client::discover`] follows the instances that may be called now. Create it once, and pick an instance for each request:
//!
//! ```no_run
//! # async fn example(client: flux::Client) -> Result<(), flux::Error> {
//! let pay = client.discover("pay");
//!
//! let picked = pay.pick().await?;
//! let url = format!("{}/charges/17", picked.url);
//! // Send the request with any HTTP client. A drain of the instance waits until `picked` is dropped.
//! # Ok(())
//! # }
//! ```
//!
//! The `examples` directory has complete programs for axum, reqwest, tonic and actix-web.
//!
//! # Tasks of an application
//!
//! | Task | API |
//! |---|---|
//! | Create a client | [`Client::from_env`], [`Client::connect`], [`Client::builder`] |
//! | Describe an instance | [`Instance::from_env`], [`Instance::new`] |
//! | Serve with axum or tonic | [`Client::serve`] |
//! | Serve with another server | [`Client::register`], [`asked_to_end`], [`Registration::shutdown`] |
//! | Wait until balancers send requests | [`Registration::ready`] |
//! | Call an HTTP service | [`Client::discover`], [`Discovery::pick`] |
//! | Call a gRPC service | [`Client::channel`], [`Discovery::channel`] |
//! | Read, write and watch keys | [`Client::keys`], [`Keys`], [`KeyWatch`] |
//! | Hold a lock | [`Client::lock`], [`LockGuard`] |
//!
//! Calls return an [`Answer`], which holds the value and the catalog *revision* that it reflects. The revision
//! increases with every change to the catalog. An instance stays registered for as long as heartbeats renew its
//! *lease*.
//!
//! # Failover
//!
//! The client sends calls to the leader as soon as a response names it. It discovers the other nodes, and refreshes
//! the member list about every 30 s once it has created a registration, watch or pipeline. It never drops a configured
//! endpoint. A call takes at most 5 s across all nodes, or up to 30 s while a node is alive but slow.
//! [`Builder::call_timeout`] sets a fixed limit instead.
//!
//! The client prefers gRPC and falls back to REST where HTTP/2 is blocked. See [`Transport`]. It does not cache the
//! catalog on disk.
//!
//! # TLS and tokens
//!
//! ```no_run
//! # fn example() -> Result<flux::Client, flux::Error> {
//! flux::Client::builder(["https://10.0.0.1:8081"])
//!     .ca_file("/etc/flux/ca.pem")
//!     .token_file("/etc/flux/web.token")
//!     .build()
//! # }
//! ```
//!
//! The files may be replaced while the client runs. A call that is denied, or that fails on a certificate, returns at
//! once with an [access error](Error::is_access_error). A running registration, watch or participant logs the error once and keeps retrying.
//!
//! # Errors
//!
//! Every fallible method returns [`Error`]. A write is retried automatically only when that is safe, so a failed write
//! has two possible meanings:
//!
//! ```no_run
//! # async fn example(client: flux::Client) {
//! match client.deregister("pay-1", None).await {
//!     Ok(answer) => println!("removed: {}", answer.value),
//!     Err(error) if error.had_no_effect() => println!("nothing changed: {error}"),
//!     Err(error) => println!("the outcome is unknown: {error}"),
//! }
//! # }
//! ```
//!
//! # Metrics
//!
//! [`Serve::with_metrics`] serves these metrics, and [`Builder::metrics`] adds them to your own Prometheus registry.
//! The first three match the original Go SDK.
//!
//! | Name | Type | Labels | Meaning |
//! |---|---|---|---|
//! | `flux_registry_calls_total` | counter | `operation`, `protocol`, `status` | Call attempts |
//! | `flux_registry_call_duration_seconds` | histogram | `operation`, `protocol`, `status` | Duration of each attempt |
//! | `flux_registrar_state` | gauge | `instance_id`, `service_name` | 1 while the registration is acknowledged |
//! | `flux_watch_revision` | gauge | `service` (`*` for all) | Latest revision received |
//! | `flux_watch_connected` | gauge | `transport` (`grpc`, `rest`) | Connected watches |
//!
//! `protocol` is `grpc` or `http`, and `status` is `success` or `failure`. `operation` is one of `register`,
//! `heartbeat`, `deregister`, `get_healthy_services` (any list call), `set_status`, `get`, `list_services`, `members`,
//! `status`, `change_members`, `history`, `restore`, `snapshot`, `release_leases`, `roster`, `acknowledge`, `barrier`,
//! `deploys`, `settings`, `routes`, `tables`, `keys`, `locks`, `traffic` and `tokens`.
//!
//! Logs are emitted through [`tracing`](https://docs.rs/tracing), with targets that start with `flux::`.
//!
//! # Tools and administration
//!
//! | Task | API |
//! |---|---|
//! | List instances in any status | [`Client::list`], [`Client::list_stale`], [`Client::get`], [`Client::services`] |
//! | Follow changes | [`Client::watch`], [`Watch`], [`View`] |
//! | Read past state | [`Client::history`], [`Client::list_at`] |
//! | Make single writes | [`Client::put`], [`Client::heartbeat`], [`Client::set_status`], [`Client::deregister`] |
//! | Manage many instances | [`Client::pipeline`], [`Pipeline`] |
//! | Deploy other instances | [`Client::ready_barrier`], [`Client::drain`], [`Client::set_service_settings`] |
//! | Take part in barriers | [`Client::participate`], [`Participant`] |
//! | Manage tokens | [`Client::create_token`], [`Client::tokens`], [`Client::revoke_token`], [`Client::whoami`] |
//! | Administer the cluster | [`Client::members`], [`Client::status`], [`Client::add_learner`], [`Client::backup`] |
//!
//! # Cargo features
//!
//! Both features are off by default.
//!
//! - `cli` builds the `registryctl` binary, and the `cli` module for embedding it.
//! - `failpoints` compiles in the injected bugs that the project's fault tests must detect. Applications should not
//!   enable it.

#[doc(inline)]
pub use flux_client::*;
#[cfg(feature = "cli")]
#[doc(inline)]
pub use flux_ctl as cli;
