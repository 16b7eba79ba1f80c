//! Waits for several things at once, and with deadlines: commands on other machines, and disks that may never answer.

use std::time::Duration;

use smol::future::FutureExt;
use smol::{LocalExecutor, Timer};

/// Runs the jobs side by side on this thread, and returns their results in order.
pub fn all<T>(jobs: impl IntoIterator<Item = impl Future<Output = T>>) -> Vec<T> {
    let executor = LocalExecutor::new();
    let tasks: Vec<_> = jobs.into_iter().map(|job| executor.spawn(job)).collect();
    tasks.into_iter().map(|task| smol::block_on(executor.run(task))).collect()
}

/// The result of the work; `None` if it takes longer, in which case it is dropped.
pub async fn within<T>(time: Duration, work: impl Future<Output = T>) -> Option<T> {
    let deadline = async {
        Timer::after(time).await;
        None
    };
    async { Some(work.await) }.or(deadline).await
}
