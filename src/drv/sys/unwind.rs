//! Replaces the C compiler's unwinder in the static binary.
//!
//! The static binary aborts on a panic and has no unwind tables (xtask/src/static.ld), so libgcc's unwinder could only
//! fail. It would also pull in everything that std needs to symbolize a backtrace, a DWARF reader, a decompressor and a
//! demangler, which is a tenth of the binary. These functions return what an unwinder without tables returns. Panic
//! messages and locations remain; backtraces are empty.

use std::ffi::{c_int, c_void};

/// `_URC_END_OF_STACK` of the Itanium C++ ABI: there is no further frame.
const END_OF_STACK: c_int = 5;

macro_rules! ends {
    ($($name:ident),*) => { $(
        // JUSTIFICATION: the linker selects it instead of libgcc's by its name.
        // SAFETY: ignores its arguments and reports the end of the stack.
        #[unsafe(no_mangle)]
        extern "C" fn $name(_: *mut c_void, _: *mut c_void) -> c_int {
            END_OF_STACK
        }
    )* };
}

macro_rules! never_called {
    ($($name:ident),*) => { $(
        // JUSTIFICATION: as in `ends`.
        // SAFETY: ignores its arguments and does not return. Its callers hold a frame or an exception in flight, and
        // nothing here creates either.
        #[unsafe(no_mangle)]
        extern "C" fn $name() -> ! {
            std::process::abort()
        }
    )* };
}

ends!(_Unwind_Backtrace, _Unwind_RaiseException, _Unwind_ForcedUnwind);

never_called!(
    _Unwind_Resume,
    _Unwind_DeleteException,
    _Unwind_GetCFA,
    _Unwind_GetDataRelBase,
    _Unwind_GetIP,
    _Unwind_GetIPInfo,
    _Unwind_GetLanguageSpecificData,
    _Unwind_GetRegionStart,
    _Unwind_GetTextRelBase,
    _Unwind_SetGR,
    _Unwind_SetIP
);
