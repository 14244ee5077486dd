//! The fake registry's pipeline streams.

use proto::registry::v1 as wire;
use tokio::sync::mpsc;
use tonic::{Request, Status, Streaming};
use tonic_types::StatusExt;
use wire::pipeline_request::Call;
use wire::pipeline_response::Result as Reply;
use wire::registry_server::Registry;

use super::node::Node;

impl Node {
    /// Serves a pipeline stream until it ends or an injected fault closes it.
    pub(super) async fn serve_pipeline(
        self,
        mut requests: Streaming<wire::PipelineRequest>,
        out: mpsc::Sender<Result<wire::PipelineResponse, Status>>,
    ) {
        while let Ok(Some(wire::PipelineRequest { seq, call: Some(call) })) = requests.message().await {
            self.note_reason(&call);
            let (mut breaks, mut refusal) = (false, None);
            self.set(|settings| {
                settings.pipeline_calls += 1;
                breaks = settings.breaking_pipelines > 0 && matches!(call, Call::Register(_));
                settings.breaking_pipelines -= usize::from(breaks);
                if !breaks {
                    refusal = settings.refusals.pop_front().or_else(|| settings.refusal.clone());
                }
            });
            let registers = matches!(call, Call::Register(_));
            let result = match refusal {
                Some(error) => {
                    self.note_call(&call);
                    Reply::Error(error)
                }
                None if breaks || registers && self.settings().drop_register_responses => {
                    let node = self.clone();
                    // An unanswered registration must not block the stream's other calls.
                    let applied = tokio::spawn(async move { node.apply(call).await });
                    if !breaks {
                        continue;
                    }
                    let _ = applied.await;
                    return;
                }
                None => self.apply(call).await,
            };
            if out.send(Ok(wire::PipelineResponse { seq, result: Some(result) })).await.is_err() {
                return;
            }
        }
    }

    fn note_call(&self, call: &Call) {
        match call {
            Call::Register(call) => self.note(call.client.clone(), call.seq),
            Call::Deregister(call) => self.note(call.client.clone(), call.seq),
            Call::SetStatus(call) => self.note(call.client.clone(), call.seq),
            Call::Heartbeat(_) => {}
        }
    }

    fn note_reason(&self, call: &Call) {
        let reason = match call {
            Call::Register(call) => &call.why,
            Call::Deregister(call) => &call.why,
            Call::SetStatus(call) => &call.why,
            Call::Heartbeat(_) => return,
        };
        self.catalog.lock().reasons.push(reason.clone());
    }

    async fn apply(&self, call: Call) -> Reply {
        let done = match call {
            Call::Register(call) => {
                self.register(Request::new(call)).await.map(|r| Reply::Register(r.into_inner()))
            }
            Call::Heartbeat(call) => {
                self.heartbeat(Request::new(call)).await.map(|r| Reply::Heartbeat(r.into_inner()))
            }
            Call::Deregister(call) => {
                self.deregister(Request::new(call)).await.map(|r| Reply::Deregister(r.into_inner()))
            }
            Call::SetStatus(call) => {
                self.set_status(Request::new(call)).await.map(|r| Reply::SetStatus(r.into_inner()))
            }
        };
        done.unwrap_or_else(|status| {
            Reply::Error(wire::CallError {
                code: status.get_details_error_info().map_or_else(String::new, |info| info.reason),
                message: status.message().to_owned(),
                retryable: status.code() == tonic::Code::Unavailable,
                had_no_effect: true,
            })
        })
    }
}
