//! A client that keeps asking, and records when it was answered.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use anyhow::Result;
use quorate_lab::wait;

use super::history::Answer;

/// The text of the page. It exists only on the shared disk.
pub const PAGE: &str = "Hello from the shared disk";
/// The interval of requests where gaps are measured, and thus their resolution.
pub const ASK_EVERY: Duration = Duration::from_millis(100);
const PAGE_WITHIN: Duration = Duration::from_secs(5);
/// The timeout for a takeover or a boot, under emulation on a busy host.
const ANSWER_WITHIN: Duration = Duration::from_secs(600);

/// A running client. Dropping it ends its requests.
pub struct Client {
    answers: Arc<Mutex<Vec<Answer>>>,
}

impl Client {
    /// Makes numbered requests, each in a thread of its own, so that none waits for an earlier one. `ask` returns
    /// whether its request succeeded.
    pub fn start(every: Duration, ask: impl Fn(u64) -> bool + Send + Sync + 'static) -> Self {
        let answers = Arc::new(Mutex::new(Vec::new()));
        let (ask, record) = (Arc::new(ask), Arc::downgrade(&answers));
        std::thread::spawn(move || {
            for number in (1..).take_while(|_| record.strong_count() > 0) {
                let (ask, record, asked) = (Arc::clone(&ask), record.clone(), Instant::now());
                std::thread::spawn(move || {
                    if ask(number)
                        && let Some(answers) = record.upgrade()
                    {
                        lock(&answers).push(Answer { number, asked, answered: Instant::now() });
                    }
                });
                std::thread::sleep(every);
            }
        });
        Self { answers }
    }

    /// Asks for the page.
    pub fn of_page(server: SocketAddr) -> Self {
        Self::start(ASK_EVERY, move |_| get(server).is_ok_and(|response| response.contains(PAGE)))
    }

    /// Waits until a request that is made from now on succeeds.
    pub fn wait_answer(&self) -> Result<()> {
        let now = Instant::now();
        wait::until("an answer to the client", ANSWER_WITHIN, || {
            Ok(lock(&self.answers).last().is_some_and(|answer| answer.asked > now).then_some(()))
        })
    }

    /// The longest time between two answers, of which the second came after `since`.
    pub fn longest_silence(&self, since: Instant) -> Range<Instant> {
        let answers = lock(&self.answers);
        let silences = answers.windows(2).map(|pair| pair[0].answered..pair[1].answered);
        silences.filter(|it| it.end > since).max_by_key(|it| it.end - it.start).unwrap_or(since..Instant::now())
    }

    /// The length of [`Client::longest_silence`].
    pub fn longest_gap(&self, since: Instant) -> Duration {
        let silence = self.longest_silence(since);
        silence.end - silence.start
    }

    /// The requests that have succeeded, in the order of their answers.
    pub fn answers(&self) -> Vec<Answer> {
        lock(&self.answers).clone()
    }
}

fn get(server: SocketAddr) -> io::Result<String> {
    let mut stream = TcpStream::connect_timeout(&server, PAGE_WITHIN)?;
    stream.set_read_timeout(Some(PAGE_WITHIN))?;
    stream.write_all(b"GET /index.html HTTP/1.0\r\n\r\n")?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    Ok(response)
}

fn lock(answers: &Mutex<Vec<Answer>>) -> MutexGuard<'_, Vec<Answer>> {
    answers.lock().expect("the lock is not poisoned")
}
