use std::future::poll_fn;

use tokio::sync::mpsc;
use tokio::task::LocalSet;

use super::*;

#[tokio::test(start_paused = true)]
async fn simultaneous_timeouts_do_not_starve_other_tasks() {
    const TASKS: usize = 1_000;
    let (tasks, deadlines) = (LocalSet::new(), Rc::<Deadlines>::default());
    let (at, (sender, mut ended)) = (clock::refresh(), mpsc::channel(TASKS));
    for _ in 0..TASKS {
        let (deadline, sender) = (deadlines.add(), sender.clone());
        tasks.spawn_local(async move {
            poll_fn(|cx| deadline.poll(cx, at)).await;
            sender.try_send(()).unwrap();
        });
    }
    tasks.spawn_local(async move { deadlines.run().await });
    let other = tasks.spawn_local(async move {
        let mut all = Vec::new();
        while all.len() < TASKS {
            let batch = ended.recv_many(&mut all, TASKS).await;
            assert!(batch <= 2 * WAKE_BATCH, "{batch} tasks ran without a yield");
        }
    });
    tasks.run_until(other).await.unwrap();
}
