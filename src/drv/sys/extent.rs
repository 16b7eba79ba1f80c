//! Where a file begins on its device (linux/fiemap.h).

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};

const FS_IOC_FIEMAP: u32 = 0xc020_660b;
const FIEMAP_FLAG_SYNC: u32 = 1;
/// FIEMAP_EXTENT_LAST and FIEMAP_EXTENT_MERGED. All other flags say that the bytes are not plainly on the device, or
/// not the file's alone.
const PLAIN_FLAGS: u32 = 0x1 | 0x1000;

/// `struct fiemap`, and one `struct fiemap_extent`.
#[repr(C)]
#[derive(Default)]
struct Request {
    start: u64,
    length: u64,
    flags: u32,
    mapped_extents: u32,
    extent_count: u32,
    reserved: u32,
    extent_logical: u64,
    extent_physical: u64,
    extent_length: u64,
    extent_reserved: [u64; 2],
    extent_flags: [u32; 4],
}

const _: () = assert!(std::mem::offset_of!(Request, extent_logical) == 32 && size_of::<Request>() == 88);

/// The offset on the file system's device of the first `bytes` of a file, if they lie there in one piece.
pub fn first(file: BorrowedFd<'_>, bytes: u64) -> io::Result<Option<u64>> {
    let mut request = Request { length: bytes, flags: FIEMAP_FLAG_SYNC, extent_count: 1, ..Request::default() };
    // JUSTIFICATION: rustix has no wrapper for this ioctl.
    // SAFETY: `request` has the kernel's layout (asserted above), with room for the one extent that it asks for.
    if unsafe { libc::ioctl(file.as_raw_fd(), FS_IOC_FIEMAP as _, &mut request) } < 0 {
        return Err(io::Error::last_os_error());
    }
    let is_plain = request.mapped_extents == 1 && request.extent_flags[0] & !PLAIN_FLAGS == 0;
    let covers = request.extent_logical == 0 && request.extent_length >= bytes;
    Ok((is_plain && covers).then_some(request.extent_physical))
}
