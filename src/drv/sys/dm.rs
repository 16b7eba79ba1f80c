//! The status ioctl of the device mapper (linux/dm-ioctl.h).

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};

const DM_TABLE_STATUS: u32 = 0xc138_fd0c;
/// Without this flag some targets write their metadata before they answer.
const DM_NOFLUSH_FLAG: u32 = 1 << 11;
/// The size of `struct dm_target_spec`, which precedes the text.
const TARGET_SPEC_BYTES: usize = 40;
const DATA_BYTES: usize = 2048;

/// `struct dm_ioctl`, and room for the answer.
#[repr(C)]
struct Request {
    version: [u32; 3],
    data_size: u32,
    data_start: u32,
    target_count_and_open_count: [u32; 2],
    flags: u32,
    event_nr_and_padding: [u32; 2],
    dev: u64,
    name_and_uuid: [u8; 264],
    data: [u8; DATA_BYTES],
}

const _: () = assert!(std::mem::offset_of!(Request, dev) == 40 && std::mem::offset_of!(Request, data) == 312);

/// What `dmsetup status` prints for the first target of the device with this `dev_t`, after the target's type.
/// `control` is /dev/mapper/control.
pub fn status(control: BorrowedFd<'_>, device: u64) -> io::Result<String> {
    let mut request = Request {
        version: [4, 0, 0],
        data_size: size_of::<Request>() as u32,
        data_start: std::mem::offset_of!(Request, data) as u32,
        target_count_and_open_count: [0; _],
        flags: DM_NOFLUSH_FLAG,
        event_nr_and_padding: [0; _],
        dev: device,
        name_and_uuid: [0; _],
        data: [0; _],
    };
    // JUSTIFICATION: no crate in use wraps the ioctls of the device mapper.
    // SAFETY: `request` has the kernel's layout (asserted above), and the kernel writes at most `data_size` bytes.
    if unsafe { libc::ioctl(control.as_raw_fd(), DM_TABLE_STATUS as _, &mut request) } < 0 {
        return Err(io::Error::last_os_error());
    }
    let text = request.data[TARGET_SPEC_BYTES..].split(|byte| *byte == 0).next().unwrap_or_default();
    Ok(String::from_utf8_lossy(text).into())
}
