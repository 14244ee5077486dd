//! A `Pipeline` client: many callers share one stream, and responses are matched by sequence number.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, PoisonError},
};

use anyhow::{Context as _, Result};
use proto::registry::v1 as pb;
use proto::registry::v1::{
    pipeline_request::Call, pipeline_response::Result as Response, registry_client::RegistryClient,
};
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status, Streaming, transport::Channel};

use super::nodes::{Token, name, register};
use crate::load::Caller;

/// The capacity of the send queue. Each caller waits for its response, so the queue never exceeds the number of
/// callers.
const QUEUE: usize = 4_096;

/// A handle to one stream. It is cheap to clone, and the stream closes when the last handle is dropped.
#[derive(Clone, Debug)]
pub(super) struct Pipeline {
    requests: mpsc::Sender<pb::PipelineRequest>,
    waiting: Arc<Mutex<Waiting>>,
}

#[derive(Debug, Default)]
struct Waiting {
    last: u64,
    callers: HashMap<u64, oneshot::Sender<Response>>,
}

impl Pipeline {
    /// Opens a stream on each connection.
    pub async fn open(clients: &[RegistryClient<Channel>]) -> Result<Vec<Self>> {
        Self::open_with(&Token::default(), clients).await
    }

    /// Like [`Pipeline::open`], but sends `token`.
    pub async fn open_with(token: &Token, clients: &[RegistryClient<Channel>]) -> Result<Vec<Self>> {
        let mut pipelines = Vec::with_capacity(clients.len());
        for client in clients {
            let (requests, queue) = mpsc::channel(QUEUE);
            let responses = client.clone().pipeline(token.request(ReceiverStream::new(queue))).await;
            let responses = responses.context("cannot open a pipeline")?.into_inner();
            let waiting = Arc::<Mutex<Waiting>>::default();
            tokio::spawn(deliver(responses, waiting.clone()));
            pipelines.push(Self { requests, waiting });
        }
        Ok(pipelines)
    }

    /// Sends a call and waits for its response.
    pub async fn request(&self, call: Call) -> Result<Response, Status> {
        let gone = || Status::unavailable("the pipeline has ended");
        let (reply, response) = oneshot::channel();
        let seq = {
            let mut waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
            waiting.last += 1;
            let seq = waiting.last;
            waiting.callers.insert(seq, reply);
            seq
        };
        self.requests.send(pb::PipelineRequest { seq, call: Some(call) }).await.map_err(|_| gone())?;
        match response.await.map_err(|_| gone())? {
            Response::Error(error) => {
                Err(Status::new(Code::Unknown, format!("{}: {}", error.code, error.message)))
            }
            response => Ok(response),
        }
    }
}

/// Delivers responses until the stream ends, then drops the remaining senders so that their callers fail.
async fn deliver(mut responses: Streaming<pb::PipelineResponse>, waiting: Arc<Mutex<Waiting>>) {
    while let Ok(Some(pb::PipelineResponse { seq, result: Some(response) })) = responses.message().await {
        let caller = waiting.lock().unwrap_or_else(PoisonError::into_inner).callers.remove(&seq);
        if let Some(caller) = caller {
            let _ = caller.send(response); // the caller may have been dropped
        }
    }
    waiting.lock().unwrap_or_else(PoisonError::into_inner).callers.clear();
}

/// A caller that registers instances through a pipeline.
#[derive(Clone, Debug)]
pub(super) struct Writes {
    pipeline: Pipeline,
    name: String,
    seq: u64,
}

impl Writes {
    /// Returns `count` callers, spread over the streams.
    pub fn callers(pipelines: &[Pipeline], count: usize) -> Vec<Self> {
        let caller = |pipeline: &Pipeline| Self { pipeline: pipeline.clone(), name: name(), seq: 0 };
        pipelines.iter().cycle().take(count).map(caller).collect()
    }
}

impl Caller for Writes {
    async fn call(&mut self, nth: u64) -> Result<(), Status> {
        self.seq += 1;
        self.pipeline.request(Call::Register(register(nth, &self.name, self.seq))).await.map(drop)
    }
}
