use std::future::poll_fn;

use tokio::sync::mpsc;
use tokio::task::LocalSet;

use super::*;

#[tokio::test(start_paused = true)]
async fn limits_that_end_together_leave_time_for_others() {
    const CROWD: usize = 1_000;
    let (tasks, deadlines) = (LocalSet::new(), Rc::<Deadlines>::default());
    let (at, (tell, mut ended)) = (clock::refresh(), mpsc::channel(CROWD));
    for _ in 0..CROWD {
        let (deadline, tell) = (deadlines.add(), tell.clone());
        tasks.spawn_local(async move {
            poll_fn(|cx| deadline.poll(cx, at)).await;
            tell.try_send(()).unwrap();
        });
    }
    tasks.spawn_local(async move { deadlines.run().await });
    let other = tasks.spawn_local(async move {
        let mut all = Vec::new();
        while all.len() < CROWD {
            let since_its_last_turn = ended.recv_many(&mut all, CROWD).await;
            assert!(since_its_last_turn <= 2 * DUE_AT_ONCE, "it has waited for {since_its_last_turn}");
        }
    });
    tasks.run_until(other).await.unwrap();
}
