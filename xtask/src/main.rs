//! The project's development commands: `cargo xtask help`.

use std::process::ExitCode;

use argh::FromArgs;
use xtask::package::{deb, manual, rpm};
use xtask::tools::{explore, fuzz, lab, model, mutate, page, sim};
use xtask::{build, image, kit, process, release, test};

/// Build quorate, create images, and run clusters of real VMs.
#[derive(FromArgs)]
struct Xtask {
    #[argh(subcommand)]
    command: Command,
}

#[derive(FromArgs)]
#[argh(subcommand)]
enum Command {
    Bench(lab::Bench),
    Build(build::Build),
    Deb(deb::Deb),
    Demo(lab::Demo),
    Explore(explore::Explore),
    Fuzz(fuzz::Fuzz),
    Image(image::Image),
    Kit(kit::Kit),
    Manual(manual::Manual),
    Model(model::Model),
    Mutate(mutate::Mutate),
    Page(page::Page),
    Release(release::Release),
    Rpm(rpm::Rpm),
    Sim(sim::Sim),
    Test(test::Test),
    Vm(lab::Vm),
}

fn main() -> ExitCode {
    process::exit_code(match argh::from_env::<Xtask>().command {
        Command::Bench(bench) => bench.run(),
        Command::Build(build) => build.run(),
        Command::Deb(deb) => deb.run(),
        Command::Demo(demo) => demo.run(),
        Command::Explore(explore) => explore.run(),
        Command::Fuzz(fuzz) => fuzz.run(),
        Command::Image(image) => image.run(),
        Command::Kit(kit) => kit.run(),
        Command::Manual(manual) => manual.run(),
        Command::Model(model) => model.run(),
        Command::Mutate(mutate) => mutate.run(),
        Command::Page(page) => page.run(),
        Command::Release(release) => release.run(),
        Command::Rpm(rpm) => rpm.run(),
        Command::Sim(sim) => sim.run(),
        Command::Test(test) => test.run(),
        Command::Vm(vm) => vm.run(),
    })
}
