//! Builds nothing. The scenarios' test harness needs the feature `full` of syn. Unless xtask asks for it too, cargo
//! compiles all macros, and all that uses them, once more for the scenarios.

use syn as _;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
}
