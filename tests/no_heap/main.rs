//! The status commands do not allocate. An agent must answer them at any time, even after its memory is sealed.
#![allow(unsafe_code)] // a counting allocator requires unsafe code

#[path = "../it/support/scene.rs"]
mod scene;

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

use quorate::base::limits::BLOB_BYTES_MAX;
use quorate::config::blob;
use quorate::ui::console::Console;
use quorate::ui::input::query::Query;
use quorate::ui::password::{Secret, hash, is_right};
use quorate::ui::render::render;
use quorate::ui::{Form, Topic, answer};

/// Requests that are not topics: the commands of RHCS, metrics, and the configuration.
const REQUESTS: [&str; 15] = [
    "clustat",
    "clustat -x",
    "clustat -I",
    "clustat -flQ",
    "cman_tool nodes -af",
    "clustat -m my-vm1",
    "cman_tool status",
    "cman_tool nodes -a -f",
    "cman_tool nodes -F id,name,type,addr,votes,exp,state",
    "cman_tool version",
    "cman_tool votes",
    "metrics",
    "config show",
    "config status",
    "config status json",
];

struct Counting;

thread_local! {
    static TAKEN: Cell<u64> = const { Cell::new(0) };
}

// SAFETY: all calls are passed on unchanged to the system's allocator.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        TAKEN.with(|taken| taken.set(taken.get() + 1));
        // SAFETY: the caller fulfils the contract of `GlobalAlloc`.
        unsafe { System.alloc(layout) }
    }
    unsafe fn dealloc(&self, memory: *mut u8, layout: Layout) {
        // SAFETY: the memory was allocated by `System`, with the same layout.
        unsafe { System.dealloc(memory, layout) }
    }
}

#[global_allocator]
static COUNTING: Counting = Counting;

/// The number of allocations that `run` makes.
fn taken(run: impl FnOnce()) -> u64 {
    let before = TAKEN.with(Cell::get);
    run();
    TAKEN.with(Cell::get) - before
}

#[test]
fn rendering_allocates_nothing() {
    assert_eq!(taken(|| drop(std::hint::black_box(Box::new(1)))), 1, "the allocation counter works");
    let cluster = scene::cluster();
    for status in [scene::active(), scene::blocked()] {
        scene::with(&status, &cluster, |snapshot| {
            let mut console = Console::new("my-vm1");
            // Otherwise the console would page long answers, and the pager would consume the next keys.
            assert_eq!(console.feed(b"terminal length 0\r").1, None);
            let count = taken(|| {
                for topic in Topic::ALL {
                    for form in [Form::Text, Form::Json] {
                        let mut out = heapless::String::<32_768>::new();
                        render(topic, form, snapshot, &mut out).unwrap();
                    }
                    let (_, request) = console.feed(topic.as_str().as_bytes());
                    assert_eq!(request, None);
                    let request = console_enter(&mut console);
                    console.answer(&request, snapshot);
                }
                for line in REQUESTS {
                    let (_, request) = console.feed(line.as_bytes());
                    assert_eq!(request, None);
                    let request = console_enter(&mut console);
                    assert!(request.shows());
                    console.answer(&request, snapshot);
                    let mut out = heapless::String::<32_768>::new();
                    answer::answer(line, snapshot, &mut out).unwrap();
                }
                for line in ["stauts", "clustat -m my-vm9", "wait active"] {
                    let mut out = heapless::String::<1024>::new();
                    answer::answer(line, snapshot, &mut out).unwrap();
                }
                // A full history, a line that scrolls, and completion.
                for _ in 0..20 {
                    let (_, picture) = console.feed(b"\x1b[A\x1b[A\t\x15st\t\t\x01x\x03watch nodes\r");
                    console.answer(&picture.unwrap(), snapshot);
                    assert_eq!(console.feed(b"q").1, None);
                }
                for entry in snapshot.traces.iter() {
                    console.note(format_args!("{}", quorate::ui::render::sentence(snapshot, entry)));
                }
                let mut out = heapless::String::<8192>::new();
                answer::answer("status json", snapshot, &mut out).unwrap();
                answer::answer("may mount", snapshot, &mut out).unwrap();
                answer::answer("config", snapshot, &mut out).unwrap();
            });
            assert_eq!(count, 0);
        });
    }
}

/// A user without the password must not be able to exhaust the agent's memory.
#[test]
fn a_locked_console_allocates_nothing() {
    let (mut console, mut typed) = (Console::new("my-vm1"), Secret::new());
    let password = hash(b"swordfish", [0; 16], 10_000);
    let count = taken(|| {
        console.lock(1000);
        for (now_ms, keys) in [(0, &b"reboot\ryes\r"[..]), (1_000, &[b'x'; 500]), (2_000, b"\x15swordfish\r")] {
            assert_eq!(console.tick(now_ms), None);
            assert_eq!(console.feed(keys).1, None);
            if console.take_password(&mut typed) {
                console.judge(is_right(&typed, &password));
            }
        }
        assert!(!console.is_locked());
        assert_eq!(console.tick(3_000), None);
        assert!(console.is_locked());
    });
    assert_eq!(count, 0);
}

fn console_enter(console: &mut Console) -> Query {
    console.feed(b"\r").1.unwrap()
}

#[test]
fn reading_a_blob_allocates_nothing() {
    let cluster = scene::cluster();
    let mut buffer = [0; BLOB_BYTES_MAX];
    assert_eq!(taken(|| assert!(blob::encode(&cluster, &mut buffer).is_ok())), 0);
    assert_eq!(taken(|| assert!(blob::decode(&buffer).is_ok())), 0);
}
