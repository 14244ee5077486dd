use std::future::poll_fn;

use tokio::sync::mpsc;
use tokio::task::LocalSet;

use super::*;

#[tokio::test(start_paused = true)]
async fn simultaneous_timeouts_do_not_starve_other_tasks() {
    const TASKS: usize = 1_000;
    // The clock stands still until the first tick, so that no task of a busy machine finds its deadline expired at once.
    clock::set_cached(true);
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

#[tokio::test]
async fn ticks_stop_without_a_deadline_and_start_again_with_one() {
    let (tasks, deadlines) = (LocalSet::new(), Rc::<Deadlines>::default());
    let (deadline, watched) = (deadlines.add(), deadlines.clone());
    tasks.spawn_local(async move { deadlines.run().await });
    let rounds = async {
        for _ in 0..2 {
            let sleeper = loop {
                tokio::time::sleep(TICK).await;
                if let Some(sleeper) = watched.sleeper.take() {
                    break sleeper;
                }
            };
            watched.sleeper.set(Some(sleeper));
            let (before, at) = (Instant::now(), clock::now());
            assert!(at >= before, "the clock must not stand still meanwhile");
            poll_fn(|cx| deadline.poll(cx, at)).await;
            deadline.clear();
        }
    };
    tokio::time::timeout(Duration::from_secs(30), tasks.run_until(rounds)).await.unwrap();
}
