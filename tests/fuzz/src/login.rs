//! A target's answers to a login. A completed login ends the wait of a fence, so nothing but the last answer of a
//! successful one may count as that.

use quorate::base::PrKey;
use quorate::scsi::identity;
use quorate::scsi::login::{DATA_BYTES_MAX, Dialogue, HEADER_BYTES, Portal, Step, data_bytes};
use quorate::scsi::sessions::{Session, listed_in};

use crate::input::Input;

const ISID: [u8; 6] = [0, 2, 0x3d, 0, 0, 1];
const SECRET: &[u8] = b"the secret of this node";

/// The first byte chooses CHAP. Each answer is a script of `answer`.
pub fn login(bytes: &[u8]) {
    lists(bytes);
    let mut input = Input::new(bytes);
    let session = Session { port: 1, isid: ISID, name: "iqn.victim".try_into().expect("it is short") };
    let portal = Portal { target: "iqn.target", group_tag: 1, chap: input.flag().then_some(("user", SECRET)) };
    let (mut dialogue, mut step) = Dialogue::begin(&session, portal);
    for _ in 0..10 {
        let Step::Send(request) = step else { return };
        let sent: &[u8; HEADER_BYTES] = request.first_chunk().expect("a request has a header");
        assert_eq!((sent[0], &sent[8..14]), (0x43, &ISID[..]), "a request that is no login of this session");
        assert_eq!(data_bytes(sent), Some(request.len() - HEADER_BYTES));
        assert!(!request.windows(SECRET.len()).any(|part| part == SECRET), "the secret is sent");
        let (header, text) = answer(&mut input);
        assert!(data_bytes(&header).is_none_or(|bytes| bytes <= DATA_BYTES_MAX));
        step = dialogue.take(&header, &text.to_vec().into_boxed_slice());
        if let Step::Completed(logout) = &step {
            assert_eq!((sent[1], header[1]), (0x87, 0x87), "both sides must enter the full feature phase");
            assert_eq!((header[0] & 0x3f, &header[8..14], &header[36..38]), (0x23, &ISID[..], &[0, 0][..]));
            assert_eq!(logout[0], 0x46, "anything but a logout follows");
        }
    }
    panic!("the target can keep a login going for ever");
}

/// A good answer with the next byte as its flags, one byte of its header changed, and a text with its length.
fn answer<'a>(input: &mut Input<'a>) -> ([u8; HEADER_BYTES], &'a [u8]) {
    let mut header = [0; HEADER_BYTES];
    (header[0], header[1], header[15]) = (0x23, input.u8(), 1);
    header[8..14].copy_from_slice(&ISID);
    header[usize::from(input.u8()) % HEADER_BYTES] ^= input.u8();
    let length = input.u8();
    (header, input.bytes(length.into()))
}

/// Decodes the input as a reply to READ FULL STATUS, and as a Device Identification page.
fn lists(data: &[u8]) {
    let data = data.to_vec().into_boxed_slice();
    assert_ne!(identity::target_port(&data), Some(0), "the standard reserves that number");
    let key = PrKey(data.get(8..).and_then(<[u8]>::first_chunk).map_or(1, |bytes| u64::from_be_bytes(*bytes)));
    let verdict = listed_in(&data, key, |session| {
        assert_eq!(session.isid[..3], ISID[..3]);
        assert!(!session.name.contains('\0'), "the name would end its key in a request");
        Ok(())
    });
    if let Ok(generation) = verdict {
        assert_eq!(data[..4], generation.to_be_bytes());
    }
}

/// Two logins that complete, and a list with one session.
pub fn seeds() -> [(&'static str, Vec<u8>); 3] {
    let said = |flags: u8, text: &str| [&[flags, 0, 0, text.len() as u8], text.as_bytes()].concat();
    let end = [said(0x81, "TargetPortalGroupTag=1\0"), said(0x87, "HeaderDigest=CRC32C\0")].concat();
    let chap = [said(0, "AuthMethod=CHAP\0"), said(0, "CHAP_A=7\0CHAP_I=1\0CHAP_C=0x1234\0")].concat();
    let initiator = [&[0x45, 0, 0, 24][..], b"iqn.v,i,0x00023d000001\0\0"].concat();
    let registration = [&[0x11; 8][..], &[0; 10], &[0, 1, 0, 0, 0, 28], &initiator].concat();
    [
        ("plain", [&[0][..], &end].concat()),
        ("chap", [&[1][..], &chap, &end].concat()),
        ("list", [&[0, 0, 0, 7, 0, 0, 0, 52][..], &registration].concat()),
    ]
}
