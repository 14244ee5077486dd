use super::*;

/// While no node responds, a backlog of heartbeats must not keep a write queued past its deadline.
#[tokio::test]
async fn neither_queue_starves_the_other() {
    /// The chance of drawing only one kind in this many turns is negligible.
    const TURNS: usize = 64;
    let (heartbeats, waiting_heartbeats) = mpsc::channel(TURNS);
    let (writes, waiting_writes) = mpsc::channel(TURNS);
    let mut queue = Queue { heartbeats: waiting_heartbeats, writes: waiting_writes };
    let order = |call| QueuedCall { call, deadline: Instant::now(), reply: oneshot::channel().0 };
    for _ in 0..TURNS {
        heartbeats
            .try_send(order(Call::Heartbeat(wire::HeartbeatRequest::default())))
            .expect("the queue has capacity");
        writes
            .try_send(order(Call::Deregister(wire::DeregisterRequest::default())))
            .expect("the queue has capacity");
    }
    let mut taken = [0, 0];
    for _ in 0..TURNS {
        let next = queue.next(true).await.expect("the queues are not empty");
        taken[usize::from(matches!(next.call, Call::Heartbeat(_)))] += 1;
    }
    assert!(taken.iter().all(|count| *count > 0), "{taken:?}");
}
