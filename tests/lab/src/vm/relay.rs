//! The path from a VM's initiator to a disk of the target: a TCP relay in the harness that can be slowed down, held,
//! cut, and made to fail.
//!
//! It understands only the necessary parts of iSCSI (RFC 7143): the length of a PDU, the LUN and block in a SCSI
//! command, and the status of a write or a PREEMPT. The relay does not fabricate errors. It changes the command to name
//! a nonexistent block or LUN, and the target itself refuses it.

use std::collections::HashMap;
use std::fmt;
use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::ops::Range;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, mpsc};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

/// The length of a basic header segment (RFC 7143, 11.2.1).
const HEADER_BYTES: usize = 48;
/// The opcode of a SCSI command (11.3), without the immediate bit.
const SCSI_COMMAND: u8 = 0x01;
/// The opcode of a SCSI response (11.4).
const SCSI_RESPONSE: u8 = 0x21;
/// The opcodes of a ping or its answer (11.19), and of a login response (11.13).
const NOP_IN: u8 = 0x20;
const LOGIN_RESPONSE: u8 = 0x23;
/// The opcode of a login request, and the place of the ISID in it (11.12).
const LOGIN_REQUEST: u8 = 0x03;
const ISID: Range<usize> = 8..14;
/// The offsets of LUN and CDB in a SCSI command (11.3).
const LUN_AT: usize = 8;
const CDB_AT: usize = 32;
/// The opcode of PERSISTENT RESERVE OUT, and two of its service actions (SPC-4, 6.16.2).
const PERSISTENT_RESERVE_OUT: u8 = 0x5f;
const PREEMPT: u8 = 0x04;
const PREEMPT_AND_ABORT: u8 = 0x05;
/// A LUN that does not exist on any target of the lab.
const NO_LUN: [u8; 8] = [0, 99, 0, 0, 0, 0, 0, 0];

/// The state of the path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Path {
    /// Passes everything.
    Good,
    /// Delays every command by this time.
    Slow(Duration),
    /// Passes one command in each such period, so the other commands queue up.
    Throttled(Duration),
    /// Holds everything in both directions; it is delivered when the path is good again.
    Hang,
    /// As `Hang`, and new connections never reach the target. One that stays silent there blocks all logins to LIO.
    Unplugged,
    /// Holds the answers to commands and to task management, while pings and logins pass. This fakes a target whose
    /// abort blocks the disk, as that of SCST does.
    Blocked,
    /// Drops the answers to logins. A session that is open goes on.
    SwallowsLogins,
    /// The target refuses the writes that include this sector, or all writes.
    WriteErrors(Option<u32>),
    /// The target refuses reads and writes with LOGICAL BLOCK ADDRESS OUT OF RANGE. Reservation commands pass.
    Errors,
    /// The target refuses every command with LOGICAL UNIT NOT SUPPORTED, as if the disk were unmapped.
    Gone,
    /// Inquiries and reservation commands go to LUN 1 in place of LUN 0, as after a wrong mapping. Writes are spared.
    Misdirected,
    /// The reservation commands for LUN 1 go to LUN 3. So they all succeed, and LUN 1 refuses nobody.
    Unenforced,
    /// Closes all connections, including new ones. The initiator retries forever, and its commands wait.
    Cut,
}

impl fmt::Display for Path {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Good => out.write_str("good"),
            Self::Slow(by) => write!(out, "delayed by {} ms", by.as_millis()),
            Self::Throttled(period) => write!(out, "limited to one command in {} ms", period.as_millis()),
            Self::Hang => out.write_str("hanging"),
            Self::Unplugged => out.write_str("unplugged"),
            Self::Blocked => out.write_str("blocked"),
            Self::SwallowsLogins => out.write_str("swallowing the answers to logins"),
            Self::WriteErrors(_) => out.write_str("failing writes"),
            Self::Errors => out.write_str("failing reads and writes"),
            Self::Gone => out.write_str("unmapped by the target"),
            Self::Misdirected => out.write_str("mapped to another LUN"),
            Self::Unenforced => out.write_str("without enforced reservations"),
            Self::Cut => out.write_str("cut"),
        }
    }
}

/// A PREEMPT that has passed a path.
#[derive(Clone, Copy, Debug)]
pub struct Preempt {
    /// Whether it was a PREEMPT AND ABORT.
    pub abort: bool,
    /// When it was passed to the target.
    pub sent: Instant,
    /// When the target answered, with any status.
    pub answered: Option<Instant>,
    /// The number of its session, and its task tag there.
    task: (u32, [u8; 4]),
}

/// A path. Dropping it closes its connections.
pub struct Relay {
    shared: Arc<Shared>,
    address: SocketAddr,
    acceptor: Option<JoinHandle<()>>,
}

struct Shared {
    target: String,
    state: Mutex<State>,
    changed: Condvar,
}

struct State {
    path: Path,
    closed: bool,
    /// The number of connections so far.
    sessions: u32,
    /// Both ends of every connection, so that they can be closed from outside.
    connections: Vec<[TcpStream; 2]>,
    /// When each unanswered write was passed to the target, by its task tag.
    open_writes: HashMap<[u8; 4], Instant>,
    /// The same for the writes that succeeded.
    accepted_writes: Vec<Instant>,
    /// Writes to other LUNs are not recorded.
    counted_lun: Option<u8>,
    preempts: Vec<Preempt>,
    /// The ISID of the last login.
    isid: Option<Vec<u8>>,
    keeps_isid: bool,
    /// The initiator's name in each login.
    logins: Vec<String>,
}

impl Relay {
    /// Opens a path to the target's portal (address and port).
    pub fn start(target: &str) -> Result<Self> {
        Self::start_on(0, target)
    }

    /// Opens a path to the target's portal that listens on this loopback port. Port 0 selects a free port.
    pub fn start_on(port: u16, target: &str) -> Result<Self> {
        let listener = TcpListener::bind(("127.0.0.1", port))
            .with_context(|| format!("cannot open port {port} for a path to a disk; is another lab running?"))?;
        let address = listener.local_addr()?;
        let state = State {
            path: Path::Good,
            closed: false,
            sessions: 0,
            connections: Vec::new(),
            open_writes: HashMap::new(),
            accepted_writes: Vec::new(),
            counted_lun: None,
            preempts: Vec::new(),
            isid: None,
            keeps_isid: false,
            logins: Vec::new(),
        };
        let shared = Arc::new(Shared { target: target.into(), state: Mutex::new(state), changed: Condvar::new() });
        let theirs = Arc::clone(&shared);
        let acceptor = std::thread::spawn(move || theirs.accept(&listener));
        Ok(Self { shared, address, acceptor: Some(acceptor) })
    }

    /// The portal that initiators use to reach the target through this path.
    pub fn portal(&self) -> String {
        self.address.to_string()
    }

    /// The number of connections so far. Each is a new session and a new I_T nexus: QEMU's initiator logs in again with
    /// another name if a connection is closed, or if a reply takes more than about 15 seconds.
    pub fn sessions(&self) -> u32 {
        self.shared.state().sessions
    }

    /// The initiator's name in each login so far.
    pub fn logins(&self) -> Vec<String> {
        self.shared.state().logins.clone()
    }

    /// When the target received each of the writes that it accepted.
    pub fn accepted_writes(&self) -> Vec<Instant> {
        self.shared.state().accepted_writes.clone()
    }

    /// All PREEMPTs so far, in their order.
    pub fn preempts(&self) -> Vec<Preempt> {
        self.shared.state().preempts.clone()
    }

    /// Gives all further sessions the ISID of the last one, so that they are the same I_T nexus. This fakes an
    /// initiator that keeps its ISID, as open-iscsi does.
    pub fn keep_isid(&self) {
        self.shared.state().keeps_isid = true;
    }

    /// Records only the writes to this LUN.
    pub fn count_only(&self, lun: u8) {
        self.shared.state().counted_lun = Some(lun);
    }

    /// Changes the state of the path.
    pub fn set(&self, path: Path) {
        let mut state = self.shared.state();
        state.path = path;
        if path == Path::Cut {
            state.close();
        }
        drop(state);
        self.shared.changed.notify_all();
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        let mut state = self.shared.state();
        state.closed = true;
        state.close();
        drop(state);
        self.shared.changed.notify_all();
        // Wakes the acceptor, which then exits.
        let _ = TcpStream::connect(self.address);
        if let Some(acceptor) = self.acceptor.take() {
            // If the thread panicked, the message is already on stderr.
            let _ = acceptor.join();
        }
    }
}

impl State {
    /// Matches writes and PREEMPTs with their responses.
    fn track(&mut self, pdu: &[u8]) {
        let tag = [pdu[16], pdu[17], pdu[18], pdu[19]];
        let counts = self.counted_lun.is_none_or(|lun| lun == pdu[LUN_AT + 1]);
        // SBC-4: WRITE (6), (10), (12) and (16).
        if is_command(pdu) && counts && matches!(pdu[CDB_AT], 0x0a | 0x2a | 0xaa | 0x8a) {
            self.open_writes.insert(tag, Instant::now());
        } else if is_command(pdu) && matches!(pdu[CDB_AT..], [PERSISTENT_RESERVE_OUT, PREEMPT | PREEMPT_AND_ABORT, ..])
        {
            let abort = pdu[CDB_AT + 1] == PREEMPT_AND_ABORT;
            self.preempts.push(Preempt { abort, sent: Instant::now(), answered: None, task: (self.sessions, tag) });
        } else if pdu[0] == SCSI_RESPONSE {
            if let Some(preempt) = self.preempts.iter_mut().rfind(|preempt| preempt.task == (self.sessions, tag)) {
                preempt.answered.get_or_insert_with(Instant::now);
            }
            let completed_with_good_status = pdu[2..4] == [0, 0];
            self.accepted_writes.extend(self.open_writes.remove(&tag).filter(|_| completed_with_good_status));
        }
    }

    /// Records the name and the ISID of a login, or replaces that with the one that is kept.
    fn name_session(&mut self, pdu: &mut [u8]) {
        if pdu[0] & 0x3f != LOGIN_REQUEST {
            return;
        }
        let keys = String::from_utf8_lossy(&pdu[HEADER_BYTES..]);
        self.logins.extend(keys.split('\0').find_map(|key| key.strip_prefix("InitiatorName=")).map(String::from));
        match &self.isid {
            Some(kept) if self.keeps_isid => pdu[ISID].copy_from_slice(kept),
            _ => self.isid = Some(pdu[ISID].to_vec()),
        }
    }

    fn close(&mut self) {
        for end in self.connections.drain(..).flatten() {
            // Fails if the other end has closed the connection already.
            let _ = end.shutdown(Shutdown::Both);
        }
    }
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("the lock is not poisoned")
    }

    fn accept(self: &Arc<Self>, listener: &TcpListener) {
        for initiator in listener.incoming().flatten() {
            if self.state().closed {
                return;
            }
            if matches!(self.state().path, Path::Cut | Path::Unplugged) {
                let shared = Arc::clone(self);
                // open-iscsi stops retrying if a connection closes before it has sent its login.
                std::thread::spawn(move || initiator.peek(&mut [0]).and_then(|_| shared.passed(None)));
            } else if let Err(error) = self.connect(initiator) {
                eprintln!("path to {}: {error}", self.target);
            }
        }
    }

    fn connect(self: &Arc<Self>, initiator: TcpStream) -> io::Result<()> {
        let target = TcpStream::connect(&self.target)?;
        for end in [&initiator, &target] {
            end.set_nodelay(true)?;
        }
        let ends = [initiator.try_clone()?, target.try_clone()?];
        let mut state = self.state();
        if state.path == Path::Cut {
            // The path was cut while the target was slow to accept.
            return Ok(());
        }
        state.connections.push(ends);
        state.sessions += 1;
        drop(state);
        let (there, back) = ((initiator.try_clone()?, target.try_clone()?), (target, initiator));
        for (forward, (from, to)) in [(true, there), (false, back)] {
            let shared = Arc::clone(self);
            std::thread::spawn(move || {
                // Closing either end shuts down both directions; the error is irrelevant.
                let _ = if forward { shared.carry_commands(&from, &to) } else { shared.carry_answers(&from, &to) };
                let _ = from.shutdown(Shutdown::Both);
                let _ = to.shutdown(Shutdown::Both);
                shared.state().connections.retain(|ends| ends.iter().all(|end| end.peer_addr().is_ok()));
            });
        }
        Ok(())
    }

    fn carry_commands(&self, from: &TcpStream, mut to: &TcpStream) -> io::Result<()> {
        // A thread of its own notes the arrivals, or the delays of a slow path would add up in the queue.
        let (from, (sender, arrivals)) = (from.try_clone()?, mpsc::channel());
        std::thread::spawn(move || {
            let mut pdu = Vec::new();
            while read_pdu(&from, &mut pdu).is_ok() && sender.send((Instant::now(), pdu.clone())).is_ok() {}
        });
        for (arrived, mut pdu) in arrivals {
            let path = self.passed(is_command(&pdu).then_some(arrived))?;
            spoil(&mut pdu, path);
            self.state().name_session(&mut pdu);
            self.state().track(&pdu);
            to.write_all(&pdu)?;
        }
        Ok(())
    }

    fn carry_answers(&self, from: &TcpStream, mut to: &TcpStream) -> io::Result<()> {
        let (mut pdu, mut held) = (vec![0; HEADER_BYTES], Vec::new());
        loop {
            read_pdu(from, &mut pdu)?;
            self.state().track(&pdu);
            let path = self.passed(None)?;
            if path == Path::SwallowsLogins && pdu[0] == LOGIN_RESPONSE {
                continue;
            }
            if path != Path::Blocked {
                // At the latest, the next ping brings these out.
                to.write_all(&std::mem::take(&mut held))?;
            } else if !matches!(pdu[0], NOP_IN | LOGIN_RESPONSE) {
                held.extend(&pdu);
                continue;
            }
            to.write_all(&pdu)?;
        }
    }

    /// Waits while the path holds a PDU back, then returns the state of the path. `command`: when the PDU has arrived,
    /// if it is a command.
    fn passed(&self, command: Option<Instant>) -> io::Result<Path> {
        let first_in_queue = Instant::now();
        let mut state = self.state();
        loop {
            if state.closed {
                return Err(io::ErrorKind::ConnectionAborted.into());
            }
            let wait = match state.path {
                Path::Hang | Path::Unplugged => None,
                Path::Slow(by) if let Some(arrived) = command => Some(by.saturating_sub(arrived.elapsed())),
                Path::Throttled(period) if command.is_some() => Some(period.saturating_sub(first_in_queue.elapsed())),
                _ => Some(Duration::ZERO),
            };
            state = match wait {
                Some(Duration::ZERO) => return Ok(state.path),
                Some(left) => self.changed.wait_timeout(state, left).expect("the lock is not poisoned").0,
                None => self.changed.wait(state).expect("the lock is not poisoned"),
            };
        }
    }
}

fn read_pdu(mut from: &TcpStream, pdu: &mut Vec<u8>) -> io::Result<()> {
    pdu.resize(HEADER_BYTES, 0);
    from.read_exact(pdu)?;
    pdu.resize(HEADER_BYTES + rest_bytes(pdu), 0);
    from.read_exact(&mut pdu[HEADER_BYTES..])
}

fn is_command(pdu: &[u8]) -> bool {
    pdu[0] & 0x3f == SCSI_COMMAND
}

/// The number of bytes after the header (11.2.1), without digests, which the lab's initiators do not use: additional
/// headers in words, and data padded to a word.
fn rest_bytes(header: &[u8]) -> usize {
    let data = usize::from(header[5]) << 16 | usize::from(header[6]) << 8 | usize::from(header[7]);
    usize::from(header[4]) * 4 + data.next_multiple_of(4)
}

/// Modifies a command so that the target refuses it.
fn spoil(pdu: &mut [u8], path: Path) {
    if !is_command(pdu) {
        return;
    }
    match path {
        Path::Gone => pdu[LUN_AT..][..8].copy_from_slice(&NO_LUN),
        Path::Errors => {
            let cdb = &mut pdu[CDB_AT..][..16];
            // SBC-4: READ and WRITE (6), (10), (12) and (16). The highest block that each can address is beyond the end
            // of every disk in the lab.
            match cdb[0] {
                0x08 | 0x0a => cdb[1..4].copy_from_slice(&[0x1f, 0xff, 0xff]),
                0x28 | 0x2a | 0xa8 | 0xaa => cdb[2..6].fill(0xff),
                0x88 | 0x8a => cdb[2..10].copy_from_slice(&u64::from(u32::MAX).to_be_bytes()),
                _ => {}
            }
        }
        // The disks of the lab are small enough for WRITE (10).
        Path::WriteErrors(sector) if let [0x2a, _, a, b, c, d, _, high, low, ..] = pdu[CDB_AT..] => {
            let (first, count) = (u32::from_be_bytes([a, b, c, d]), u16::from_be_bytes([high, low]));
            if sector.is_none_or(|sector| (first..first + u32::from(count)).contains(&sector)) {
                spoil(pdu, Path::Errors);
            }
        }
        // SPC-4: INQUIRY, and PERSISTENT RESERVE IN and OUT.
        Path::Misdirected if matches!(pdu[CDB_AT], 0x12 | 0x5e | 0x5f) => pdu[LUN_AT + 1] = 1,
        Path::Unenforced if matches!(pdu[CDB_AT], 0x5e | 0x5f) && pdu[LUN_AT + 1] == 1 => pdu[LUN_AT + 1] = 3,
        Path::Good | Path::Slow(_) | Path::Throttled(_) | Path::Hang | Path::Blocked | Path::Cut => {}
        Path::WriteErrors(_) | Path::Misdirected | Path::Unenforced | Path::SwallowsLogins | Path::Unplugged => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn command(operation: u8) -> Vec<u8> {
        let mut pdu = vec![0; HEADER_BYTES];
        (pdu[0], pdu[LUN_AT + 1], pdu[CDB_AT]) = (0x41, 1, operation);
        pdu
    }

    /// A path with both of its ends.
    fn open() -> (Relay, TcpStream, TcpStream) {
        let target = TcpListener::bind("127.0.0.1:0").unwrap();
        let relay = Relay::start(&target.local_addr().unwrap().to_string()).unwrap();
        let initiator = TcpStream::connect(relay.portal()).unwrap();
        let served = target.accept().unwrap().0;
        (relay, initiator, served)
    }

    fn arrives(mut end: &TcpStream, within: Duration) -> bool {
        end.set_read_timeout(Some(within)).unwrap();
        matches!(end.read(&mut [0; 256]), Ok(count) if count > 0)
    }

    #[test]
    fn held_data_arrives_when_the_path_is_good_again() {
        let (relay, mut initiator, mut target) = open();
        let (soon, in_time) = (Duration::from_millis(100), Duration::from_secs(10));
        initiator.write_all(&command(0x2a)).unwrap();
        assert!(arrives(&target, in_time));
        for path in [Path::Hang, Path::Slow(Duration::from_secs(3600))] {
            relay.set(path);
            initiator.write_all(&command(0x2a)).unwrap();
            assert!(!arrives(&target, soon), "{path}");
            relay.set(Path::Good);
            assert!(arrives(&target, in_time), "{path}");
        }
        relay.set(Path::Hang);
        target.write_all(&[0; HEADER_BYTES]).unwrap();
        assert!(!arrives(&initiator, soon));
        relay.set(Path::Good);
        assert!(arrives(&initiator, in_time));
    }

    #[test]
    fn only_writes_with_good_status_count_as_accepted() {
        let (relay, mut initiator, mut target) = open();
        // A read, a write with a reservation conflict, and a write that succeeds.
        for (operation, status, accepted) in [(0x28, 0, 0), (0x2a, 0x18, 0), (0x2a, 0, 1)] {
            let mut pdu = command(operation);
            initiator.write_all(&pdu).unwrap();
            target.read_exact(&mut pdu).unwrap();
            pdu[..4].copy_from_slice(&[SCSI_RESPONSE, 0x80, 0, status]);
            target.write_all(&pdu).unwrap();
            initiator.read_exact(&mut pdu).unwrap();
            assert_eq!(relay.accepted_writes().len(), accepted);
        }
    }

    #[test]
    fn a_preempt_is_open_until_its_own_answer_arrives() {
        let (relay, mut initiator, mut target) = open();
        // A REGISTER, and the two kinds of PREEMPT.
        for action in [0, PREEMPT, PREEMPT_AND_ABORT] {
            let mut pdu = command(PERSISTENT_RESERVE_OUT);
            (pdu[16], pdu[CDB_AT + 1]) = (action, action);
            initiator.write_all(&pdu).unwrap();
            target.read_exact(&mut pdu).unwrap();
        }
        let mut answer = [0; HEADER_BYTES];
        (answer[0], answer[16]) = (SCSI_RESPONSE, PREEMPT);
        target.write_all(&answer).unwrap();
        initiator.read_exact(&mut answer).unwrap();
        let seen: Vec<_> = relay.preempts().iter().map(|preempt| (preempt.abort, preempt.answered.is_some())).collect();
        assert_eq!(seen, [(false, true), (true, false)]);
    }

    #[test]
    fn an_isid_is_replaced_only_on_request() {
        let (relay, mut initiator, mut target) = open();
        let mut log_in = |isid| {
            let mut pdu = [0; HEADER_BYTES];
            pdu[0] = 0x40 | LOGIN_REQUEST;
            pdu[ISID].fill(isid);
            initiator.write_all(&pdu).unwrap();
            target.read_exact(&mut pdu).unwrap();
            pdu[ISID].to_vec()
        };
        assert_eq!([log_in(1), log_in(2)], [[1; 6], [2; 6]]);
        relay.keep_isid();
        assert_eq!(log_in(3), [2; 6]);
    }

    #[test]
    fn a_cut_closes_existing_and_new_connections() {
        let (relay, initiator, target) = open();
        // The target may have accepted the connection before the relay has counted it.
        let deadline = Instant::now() + Duration::from_secs(10);
        while relay.sessions() == 0 && Instant::now() < deadline {
            std::thread::yield_now();
        }
        assert_eq!(relay.sessions(), 1);
        relay.set(Path::Cut);
        for mut end in [&initiator, &target] {
            assert_eq!(end.read(&mut [0; 8]).unwrap(), 0);
        }
        let again = TcpStream::connect(relay.portal()).unwrap();
        assert!(!arrives(&again, Duration::from_secs(10)));
        assert_eq!(relay.sessions(), 1);
    }

    #[test]
    fn a_pdu_with_data_passes_unchanged() {
        let (_relay, mut initiator, mut target) = open();
        let mut pdu = command(0x2a);
        (pdu[4], pdu[7]) = (1, 5);
        assert_eq!(rest_bytes(&pdu), 4 + 8);
        pdu.extend(1..=12);
        initiator.write_all(&[pdu.clone(), command(0x28)].concat()).unwrap();
        let mut got = vec![0; pdu.len() + HEADER_BYTES];
        target.read_exact(&mut got).unwrap();
        assert_eq!(got, [pdu, command(0x28)].concat());
    }

    #[test]
    fn errors_affect_reads_and_writes_and_an_unmapped_disk_refuses_all() {
        for operation in [0x08, 0x0a, 0x28, 0x2a, 0xa8, 0xaa, 0x88, 0x8a] {
            let mut pdu = command(operation);
            spoil(&mut pdu, Path::Errors);
            assert_ne!(pdu, command(operation), "{operation:#x}");
            assert_eq!(pdu[..CDB_AT + 1], command(operation)[..CDB_AT + 1]);
        }
        // PERSISTENT RESERVE OUT.
        let mut pdu = command(0x5f);
        spoil(&mut pdu, Path::Errors);
        assert_eq!(pdu, command(0x5f));
        spoil(&mut pdu, Path::Gone);
        assert_eq!(pdu[LUN_AT + 1], 99);
        // A NOP-Out also contains a LUN, but is not a command.
        let mut nop = vec![0; HEADER_BYTES];
        spoil(&mut nop, Path::Gone);
        assert_eq!(nop, [0; HEADER_BYTES]);
    }
}
