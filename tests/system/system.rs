//! Every scenario and every trial as a named test. Those that only `cargo xtask test --full` runs are marked as
//! ignored.

use std::process::ExitCode;

use libtest_mimic::Arguments;

fn main() -> ExitCode {
    // A lab takes all cores, and its processes end with the thread that has started them.
    let arguments = Arguments { test_threads: Some(1), ..Arguments::from_args() };
    libtest_mimic::run(&arguments, quorate_system::suite::tests(&arguments)).exit_code()
}
