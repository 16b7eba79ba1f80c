//! The frames and the quorum disk of real agents, as somebody sees them who listens or reads.

use std::fs;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use quorate::config::schema::text;
use quorate::config::service::Services;
use quorate::config::{Cluster, Format};
use quorate::disk::Unit;
use rustix::net::{AddressFamily, SocketType, ipproto};

use super::apply::apply;
use crate::support::lab::{Lab, own_address, tolerate_stalls};

const PASSWORD: &str = "correct-horse";

/// The datagrams that reach one node of a lab.
struct Capture {
    is_over: Arc<AtomicBool>,
    thread: JoinHandle<Vec<Vec<u8>>>,
}

impl Capture {
    /// `None` without the right to open a raw socket.
    fn start(lab: &Lab, node: u8) -> Option<Capture> {
        let Ok(socket) = rustix::net::socket(AddressFamily::INET, SocketType::RAW, Some(ipproto::UDP)) else {
            eprintln!("the capture is skipped: it needs root");
            return None;
        };
        rustix::net::bind(&socket, &SocketAddr::new(own_address(node), 0)).unwrap();
        let socket = UdpSocket::from(socket);
        socket.set_read_timeout(Some(Duration::from_millis(100))).unwrap();
        let port = lab.cluster.nodes[usize::from(node) - 1].addresses[0].port;
        let is_over = Arc::new(AtomicBool::new(false));
        let ends = is_over.clone();
        let thread = thread::spawn(move || {
            let (mut datagrams, mut packet) = (Vec::new(), [0; 2048]);
            while !ends.load(Ordering::Relaxed) {
                // 20 bytes of IP, and 8 of UDP.
                if let Ok(length) = socket.recv(&mut packet)
                    && packet[22..24] == port.to_be_bytes()
                {
                    datagrams.push(packet[28..length].to_vec());
                }
            }
            datagrams
        });
        Some(Capture { is_over, thread })
    }

    fn end(self) -> Vec<Vec<u8>> {
        self.is_over.store(true, Ordering::Relaxed);
        self.thread.join().unwrap()
    }
}

/// A service whose agent has the password. It is there twice, because a frame may end in the middle of one.
fn services() -> Services {
    let file = format!(
        "[cluster]\nname = 'c'\nkey = '{}'\n[[data]]\ndevice = 'lun:0'\n[[node]]\nid = 1\nname = 'n'\naddresses = \
         ['10.0.0.1']\n[[service]]\nname = 'db'\nresource = [{{ kind = 'agent', agent = 'heartbeat:pgsql', parameters \
         = ['password={PASSWORD}', 'again={PASSWORD}'] }}]\n",
        "ab".repeat(32)
    );
    text::cluster(&file).unwrap().services
}

fn contains(bytes: &[u8], part: &[u8]) -> bool {
    bytes.windows(part.len()).any(|window| window == part)
}

fn dump(lab: &Lab) -> Vec<u8> {
    let mut disk = vec![0; Unit::SMALLEST.whole_bytes()];
    std::os::unix::fs::FileExt::read_exact_at(&fs::File::open(lab.dir.join("qdisk.img")).unwrap(), &mut disk, 0)
        .unwrap();
    disk
}

#[test]
fn a_password_of_a_resource_is_readable_in_format_2_and_nowhere_in_format_3() {
    let lab = Lab::new("encrypted", 2, |cluster| {
        tolerate_stalls(cluster);
        (cluster.format, cluster.services) = (Format::Two, services());
    });
    let _agents = lab.start_all();
    // The clear copies of versions 2 and 3 are in all three places of the disk.
    for (version, format) in [(2, Format::Two), (3, Format::Two), (4, Format::Three), (5, Format::Three)] {
        let capture = Capture::start(&lab, 2);
        let (code, printed) = apply(&lab, &Cluster { version, format, ..lab.cluster.clone() }, "60");
        assert_eq!(code, Some(0), "{printed}");
        let is_clear = format == Format::Two;
        assert_eq!(contains(&dump(&lab), PASSWORD.as_bytes()), is_clear, "the disk, with version {version}");
        if let Some(frames) = capture.map(Capture::end) {
            assert!(frames.iter().any(|frame| contains(frame, b"QRTC")), "the transfer was not captured");
            let has_password = frames.iter().any(|frame| contains(frame, PASSWORD.as_bytes()));
            assert_eq!(has_password, is_clear, "the frames, with version {version}");
        }
    }
    let (code, printed) = apply(&lab, &Cluster { version: 6, ..lab.cluster.clone() }, "60");
    assert!(code == Some(5) && printed.contains("cannot go back"), "{printed}");
}
