//! The PDUs of an iSCSI login and its logout (RFC 7143, 11.12 to 11.14), with CHAP by SHA-256. No I/O.
//!
//! The answers come from another machine, so all lengths are checked and nothing here panics. The target is not
//! authenticated: whoever could answer in its place could also forge the answers to the reservation commands.

use core::fmt::{self, Write};

use heapless::Vec;
use sha2::{Digest, Sha256};

use super::sessions::Session;
use crate::base::CRC32C;

/// The length of a basic header segment.
pub const HEADER_BYTES: usize = 48;
/// The longest data segment during a login (13.12).
pub const DATA_BYTES_MAX: usize = 8192;
/// A login with CHAP takes four answers, or five if the target is slow to leave a stage.
const ANSWERS_MAX: u8 = 8;

/// Opcodes. Those of the requests have the bit for immediate delivery.
const LOGIN_REQUEST: u8 = 0x43;
const LOGOUT_REQUEST: u8 = 0x46;
const LOGIN_RESPONSE: u8 = 0x23;
/// The second byte of a login PDU: the bit for a transit, the present stage and the next.
const IN_SECURITY: u8 = 0x00;
const TO_OPERATIONAL: u8 = 0x81;
const TO_FULL_FEATURE: u8 = 0x87;
const STAGE_MASK: u8 = 0xcc;
const IN_OPERATIONAL: u8 = 0x04;
/// The second byte of a logout that closes the session.
const CLOSE_SESSION: u8 = 0x80;
/// The number of SHA-256 among the algorithms of CHAP.
const CHAP_SHA256: &str = "7";

/// LIO proposes each of these that the initiator leaves out, and would need an answer to it.
const OPERATIONAL_KEYS: &str = "HeaderDigest=None,CRC32C\0DataDigest=None,CRC32C\0MaxConnections=1\0InitialR2T=Yes\0\
    ImmediateData=Yes\0MaxRecvDataSegmentLength=8192\0MaxBurstLength=262144\0FirstBurstLength=65536\0\
    DefaultTime2Wait=2\0DefaultTime2Retain=0\0MaxOutstandingR2T=1\0DataPDUInOrder=Yes\0DataSequenceInOrder=Yes\0\
    ErrorRecoveryLevel=0\0IFMarker=No\0OFMarker=No\0";

/// A request, with room for two names of full length.
pub type Pdu = Vec<u8, 1024>;

/// The facts of this node's own session with a portal group. It has no `Debug`, because of the secret.
#[derive(Clone, Copy)]
pub struct Portal<'a> {
    /// The target's name.
    pub target: &'a str,
    /// The tag of the portal group.
    pub group_tag: u16,
    /// The name and the secret for CHAP.
    pub chap: Option<(&'a str, &'a [u8])>,
}

/// The next step of a login.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Send this, and read the answer.
    Send(Pdu),
    /// The target has accepted the login. Send this logout.
    Completed(Pdu),
    /// See `Attempt::Failed`.
    Failed(u16),
    /// The address leads to another portal group.
    OtherGroup,
    /// The answer makes no sense.
    Broken,
}

/// The request that was sent last.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Sent {
    Names,
    Algorithm,
    Response,
    Operational,
}

/// One login under another node's name.
pub struct Dialogue<'a> {
    session: &'a Session,
    portal: Portal<'a>,
    sent: Sent,
    answers: u8,
    next_status_number: u32,
    has_header_digest: bool,
}

/// The number of bytes that follow this header of an answer, with their padding; `None` if they would be too many.
pub fn data_bytes(header: &[u8; HEADER_BYTES]) -> Option<usize> {
    // The first of these bytes counts additional headers, of which a login has none.
    let bytes = u32::from_be_bytes([header[4], header[5], header[6], header[7]]) as usize;
    (bytes <= DATA_BYTES_MAX).then(|| bytes.next_multiple_of(4))
}

/// The value of a key in the text of an answer.
fn value<'t>(text: &'t [u8], key: &str) -> Option<&'t str> {
    let mut pairs = text.split(|byte| *byte == 0);
    str::from_utf8(pairs.find_map(|pair| pair.strip_prefix(key.as_bytes())?.strip_prefix(b"="))?).ok()
}

impl<'a> Dialogue<'a> {
    /// Returns the dialogue and its first step.
    pub fn begin(session: &'a Session, portal: Portal<'a>) -> (Dialogue<'a>, Step) {
        let mut dialogue = Dialogue {
            session,
            portal,
            sent: Sent::Names,
            answers: 0,
            next_status_number: 0,
            has_header_digest: false,
        };
        let (name, target) = (&session.name, portal.target);
        let methods = if portal.chap.is_some() { "CHAP,None" } else { "None" };
        let keys =
            format_args!("InitiatorName={name}\0TargetName={target}\0SessionType=Normal\0AuthMethod={methods}\0");
        let step = dialogue.request(Sent::Names, TO_OPERATIONAL, keys);
        (dialogue, step)
    }

    /// Takes an answer.
    pub fn take(&mut self, header: &[u8; HEADER_BYTES], text: &[u8]) -> Step {
        if header[0] & 0x3f != LOGIN_RESPONSE {
            return Step::Broken;
        }
        let status = u16::from_be_bytes([header[36], header[37]]);
        if status != 0 {
            return Step::Failed(status);
        }
        self.answers = self.answers.saturating_add(1);
        if header[8..14] != self.session.isid || self.answers > ANSWERS_MAX {
            return Step::Broken;
        }
        if value(text, "TargetPortalGroupTag").is_some_and(|tag| tag.parse() != Ok(self.portal.group_tag)) {
            return Step::OtherGroup;
        }
        self.next_status_number = u32::from_be_bytes([header[24], header[25], header[26], header[27]]).wrapping_add(1);
        match self.sent {
            Sent::Operational => self.negotiate(header, text),
            _ if header[1] == TO_OPERATIONAL => {
                self.request(Sent::Operational, TO_FULL_FEATURE, format_args!("{OPERATIONAL_KEYS}"))
            }
            Sent::Names if value(text, "AuthMethod") == Some("CHAP") => {
                self.request(Sent::Algorithm, IN_SECURITY, format_args!("CHAP_A={CHAP_SHA256}\0"))
            }
            Sent::Algorithm => self.respond(text).unwrap_or(Step::Failed(0)),
            Sent::Names | Sent::Response => Step::Failed(0),
        }
    }

    /// Answers a challenge (RFC 1994, 4.1).
    fn respond(&mut self, text: &[u8]) -> Option<Step> {
        let (user, secret) = self.portal.chap?;
        if value(text, "CHAP_A")? != CHAP_SHA256 {
            return None;
        }
        let mut digest = Sha256::new();
        digest.update([value(text, "CHAP_I")?.parse::<u8>().ok()?]);
        digest.update(secret);
        for pair in value(text, "CHAP_C")?.strip_prefix("0x")?.as_bytes().chunks(2) {
            digest.update([u8::from_str_radix(str::from_utf8(pair).ok()?, 16).ok()?]);
        }
        let response = digest.finalize();
        let digits = fmt::from_fn(|f| response.iter().try_for_each(|byte| write!(f, "{byte:02x}")));
        Some(self.request(Sent::Response, TO_OPERATIONAL, format_args!("CHAP_N={user}\0CHAP_R=0x{digits}\0")))
    }

    fn negotiate(&mut self, header: &[u8; HEADER_BYTES], text: &[u8]) -> Step {
        self.has_header_digest |= value(text, "HeaderDigest") == Some("CRC32C");
        // The target numbers the new session in its last answer (11.13.3).
        let has_session = header[14..16] != [0, 0];
        match header[1] {
            TO_FULL_FEATURE if has_session => Step::Completed(self.logout()),
            flags if flags & STAGE_MASK == IN_OPERATIONAL => {
                self.request(Sent::Operational, TO_FULL_FEATURE, format_args!(""))
            }
            _ => Step::Broken,
        }
    }

    fn header(&self, opcode: u8, flags: u8) -> [u8; HEADER_BYTES] {
        let mut header = [0; HEADER_BYTES];
        (header[0], header[1]) = (opcode, flags);
        // The number of the session's first command, which never comes.
        header[27] = 1;
        header[28..32].copy_from_slice(&self.next_status_number.to_be_bytes());
        header
    }

    fn request(&mut self, sent: Sent, flags: u8, keys: fmt::Arguments<'_>) -> Step {
        self.sent = sent;
        let mut header = self.header(LOGIN_REQUEST, flags);
        header[8..14].copy_from_slice(&self.session.isid);
        let mut pdu = Pdu::from_array(header);
        if pdu.write_fmt(keys).is_err() {
            return Step::Failed(0);
        }
        let text_bytes = (pdu.len() - HEADER_BYTES) as u32;
        pdu[4..8].copy_from_slice(&text_bytes.to_be_bytes());
        // Cannot fail, because the capacity is a multiple of four.
        let _ = pdu.resize_default(pdu.len().next_multiple_of(4));
        Step::Send(pdu)
    }

    fn logout(&self) -> Pdu {
        let mut header = self.header(LOGOUT_REQUEST, CLOSE_SESSION);
        // A task tag of its own.
        header[19] = 1;
        let mut pdu = Pdu::from_array(header);
        if self.has_header_digest {
            pdu.extend(CRC32C.checksum(&header).to_le_bytes());
        }
        pdu
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ISID: [u8; 6] = [0, 2, 0x3d, 0, 0, 1];
    const PLAIN: Portal<'_> = Portal { target: "iqn.t", group_tag: 1, chap: None };

    fn session() -> Session {
        Session { port: 1, isid: ISID, name: "iqn.v".try_into().unwrap() }
    }

    fn header(flags: u8, status: u16) -> [u8; HEADER_BYTES] {
        let mut header = [0; HEADER_BYTES];
        (header[0], header[1], header[15]) = (LOGIN_RESPONSE, flags, u8::from(flags == TO_FULL_FEATURE));
        header[8..14].copy_from_slice(&ISID);
        header[36..38].copy_from_slice(&status.to_be_bytes());
        header
    }

    /// The flags and the text of a request.
    fn sent(step: Step) -> (u8, std::string::String) {
        let Step::Send(pdu) = step else { panic!("{step:?} is no request") };
        assert_eq!(data_bytes(pdu.first_chunk().unwrap()), Some(pdu.len() - HEADER_BYTES));
        (pdu[1], str::from_utf8(&pdu[HEADER_BYTES..]).unwrap().replace('\0', " ").trim_end().into())
    }

    #[test]
    fn only_the_transit_to_the_full_feature_phase_completes_a_login() {
        let session = session();
        let (mut dialogue, first) = Dialogue::begin(&session, PLAIN);
        let names = "InitiatorName=iqn.v TargetName=iqn.t SessionType=Normal AuthMethod=None";
        assert_eq!(sent(first), (TO_OPERATIONAL, names.into()));
        assert_eq!(sent(dialogue.take(&header(TO_OPERATIONAL, 0), b"TargetPortalGroupTag=1\0")).0, TO_FULL_FEATURE);
        assert_eq!(sent(dialogue.take(&header(0x04, 0), b"HeaderDigest=CRC32C\0")), (TO_FULL_FEATURE, "".into()));
        let Step::Completed(logout) = dialogue.take(&header(TO_FULL_FEATURE, 0), b"") else { panic!() };
        assert_eq!((logout[0], logout.len()), (LOGOUT_REQUEST, HEADER_BYTES + 4));
    }

    #[test]
    fn a_refusal_another_group_and_a_stray_answer_complete_nothing() {
        let session = session();
        let mut of_another = header(TO_FULL_FEATURE, 0);
        of_another[13] = 2;
        for (answer, text, want) in [
            (header(TO_FULL_FEATURE, 0x0301), "", Step::Failed(0x0301)),
            (header(TO_FULL_FEATURE, 0), "TargetPortalGroupTag=2\0", Step::OtherGroup),
            (header(TO_OPERATIONAL, 0), "", Step::Broken),
            (of_another, "", Step::Broken),
        ] {
            let (mut dialogue, _) = Dialogue::begin(&session, PLAIN);
            dialogue.take(&header(TO_OPERATIONAL, 0), b"");
            assert_eq!(dialogue.take(&answer, text.as_bytes()), want);
        }
    }

    #[test]
    fn a_challenge_is_answered_with_sha_256_and_with_nothing_weaker() {
        let session = session();
        // SHA-256 of "abc": the identifier 97, the secret "b", and the challenge 63h.
        let response = "CHAP_N=u CHAP_R=0xba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
        for algorithm in ["7", "5"] {
            let (mut dialogue, _) = Dialogue::begin(&session, Portal { chap: Some(("u", b"b")), ..PLAIN });
            assert_eq!(sent(dialogue.take(&header(0, 0), b"AuthMethod=CHAP\0")), (IN_SECURITY, "CHAP_A=7".into()));
            let challenge = std::format!("CHAP_A={algorithm}\0CHAP_I=97\0CHAP_C=0x63\0");
            match dialogue.take(&header(0, 0), challenge.as_bytes()) {
                step if algorithm == "7" => assert_eq!(sent(step), (TO_OPERATIONAL, response.into())),
                step => assert_eq!(step, Step::Failed(0)),
            }
        }
    }
}
