//! The arguments of `quorate node`, `disk`, `fs` and `cluster`, as far as these commands have a plan.

/// Defines a command with the options that all plans have.
macro_rules! planned {
    ($(#[$attribute:meta])* $command:ident { $($field:tt)* }) => {
        #[derive(argh::FromArgs, argh::ArgsInfo, Debug)]
        $(#[$attribute])*
        pub struct $command {
            $($field)*
            /// a node that does not answer, and whose machine you know to be off; can be repeated
            #[argh(option, arg_name = "node")]
            is_off: Vec<String>,
            /// show the plan with every command, and change nothing
            #[argh(switch)]
            dry_run: bool,
            /// do not ask for confirmation
            #[argh(switch, short = 'y')]
            yes: bool,
            /// print one JSON object per line instead of text
            #[argh(switch)]
            json: bool,
        }

        impl $command {
            fn options(&self) -> crate::admin::operations::session::Options<'_> {
                let Self { dry_run, yes, json, .. } = *self;
                let consent = crate::admin::run::consent::Consent { dry_run, yes, json };
                crate::admin::operations::session::Options { consent, is_off: &self.is_off }
            }
        }
    };
}

pub mod cluster;
pub mod disk;
pub mod fs;
pub mod node;
pub mod service;
mod size;
