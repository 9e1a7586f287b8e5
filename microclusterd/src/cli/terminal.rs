//! What a command reads from and shows to its user: output, progress, prompts, signals and exit codes.

pub(super) mod application_output;
pub(super) mod confirmation;
pub(super) mod exit_code;
pub(super) mod output;
pub(super) mod program_name;
pub(super) mod progress;
pub(super) mod secret_file;
pub(super) mod signals;
pub(super) mod waiting;
