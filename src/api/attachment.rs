//! Bytes that are too many for a request line. They travel with it as a sealed file in memory, so the request is whole
//! when it arrives, and reading it never blocks.

use std::fs::File;
use std::io::{self, IoSlice, IoSliceMut, Write};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use rustix::fs::{MemfdFlags, SealFlags};
use rustix::io::Errno;
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage, SendFlags,
};

const SEALS: SealFlags = SealFlags::WRITE.union(SealFlags::SHRINK).union(SealFlags::GROW);

/// A file with these bytes, which nobody can change any more.
pub fn seal(bytes: &[u8]) -> io::Result<OwnedFd> {
    let flags = MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING;
    let mut file = File::from(rustix::fs::memfd_create("quorate-request", flags)?);
    file.write_all(bytes)?;
    rustix::fs::fcntl_add_seals(&file, SEALS)?;
    Ok(file.into())
}

/// The contents of a file that `seal` has made. Any other is refused untouched, since it could block.
pub fn read<'b>(file: BorrowedFd<'_>, buffer: &'b mut [u8]) -> Result<&'b [u8], &'static str> {
    if !rustix::fs::fcntl_get_seals(file).is_ok_and(|seals| seals.contains(SEALS)) {
        return Err("the attached file is not a sealed file in memory");
    }
    let unreadable = |_| "the attached file cannot be read";
    let length = rustix::io::pread(file, &mut *buffer, 0).map_err(unreadable)?;
    if rustix::fs::fstat(file).map_err(unreadable)?.st_size != length as i64 {
        return Err("the attached file is too large");
    }
    Ok(&buffer[..length])
}

/// Sends a line, with the file if there is one.
pub fn send(stream: impl AsFd, line: &[u8], file: Option<BorrowedFd<'_>>) -> Result<usize, Errno> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    if file.is_some() {
        control.push(SendAncillaryMessage::ScmRights(file.as_slice()));
    }
    rustix::net::sendmsg(stream, &[IoSlice::new(line)], &mut control, SendFlags::NOSIGNAL)
}

/// Reads from a stream, and takes the file that has come with those bytes.
pub fn receive(stream: impl AsFd, bytes: &mut [u8], file: &mut Option<OwnedFd>) -> io::Result<usize> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let received = rustix::net::recvmsg(stream, &mut [IoSliceMut::new(bytes)], &mut control, RecvFlags::CMSG_CLOEXEC)?;
    if let Some(RecvAncillaryMessage::ScmRights(mut files)) = control.drain().next() {
        *file = files.next();
    }
    Ok(received.bytes)
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixStream;

    use super::*;

    #[test]
    fn a_sealed_file_arrives_with_its_line() {
        let (ours, theirs) = UnixStream::pair().unwrap();
        send(&ours, b"line\n", Some(seal(b"contents").unwrap().as_fd())).unwrap();
        let (mut bytes, mut file) = ([0; 8], None);
        assert_eq!(receive(&theirs, &mut bytes, &mut file).unwrap(), 5);
        let file = file.unwrap();
        assert_eq!(read(file.as_fd(), &mut bytes), Ok(&b"contents"[..]));
        assert_eq!(read(file.as_fd(), &mut bytes[..7]), Err("the attached file is too large"));
    }

    #[test]
    fn a_file_that_could_block_or_change_is_refused() {
        let (pipe, _writer) = io::pipe().unwrap();
        let unsealed = rustix::fs::memfd_create("test", MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING).unwrap();
        for file in [pipe.as_fd(), unsealed.as_fd()] {
            assert_eq!(read(file, &mut [0; 8]), Err("the attached file is not a sealed file in memory"));
        }
    }
}
