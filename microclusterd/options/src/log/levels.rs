//! Log level filters that can be changed at run time.

use std::sync::Arc;

use anyhow::Context as _;
use parking_lot::Mutex;
use tracing::subscriber::Interest;
use tracing::{Metadata, Subscriber};
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::layer::{Context, SubscriberExt as _};
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{Layer, Registry, reload};

/// The levels without `--verbose` and `--debug`, and of the targets that a list of levels does not cover.
pub(super) const DEFAULT: &str = "warn,openraft=off";

/// Changes the levels, if some are given, and returns those in force. The error says what is wrong with them.
pub(crate) type SetLevels = Arc<dyn Fn(Option<&str>) -> Result<String, String> + Send + Sync>;

/// The levels of targets.
#[derive(Debug)]
pub(super) struct Levels {
    text: String,
    targets: Targets,
}

impl Levels {
    pub fn parse(text: &str) -> anyhow::Result<Levels> {
        let invalid =
            || format!("invalid log levels {text:?}; use levels such as `info` or `microcluster=debug,openraft=off`");
        // `Targets` would read a span as the name of a target.
        anyhow::ensure!(!text.contains(['[', '{']), "{}; spans are not supported", invalid());
        // `Targets` would read an empty level as `error`.
        let mut parts: Vec<_> = parts(text).filter(|part| !part.ends_with('=')).collect();
        // Otherwise a mistyped level or target would silence the whole log.
        if !parts.iter().any(|part| part.parse::<LevelFilter>().is_ok()) {
            parts.insert(0, DEFAULT);
        }
        let targets = microcluster::with_database_target(&parts.join(",")).parse().with_context(invalid)?;
        Ok(Levels { targets, text: text.to_owned() })
    }

    /// Makes `lines` the log of the process, with these levels.
    pub fn install(self, lines: Box<dyn Layer<Registry> + Send + Sync>) -> anyhow::Result<SetLevels> {
        let current = Mutex::new(self.text.clone());
        let (filter, handle) = reload::Layer::new(self);
        tracing_subscriber::registry()
            .with(lines)
            .with(filter)
            .try_init()
            .context("Options::run sets up the log itself; remove the call of log_to_stderr or of another logger")?;
        if let Err(reason) = reject_bare_targets(&current.lock()) {
            tracing::warn!("check MICROCLUSTERD_LOG: {reason}");
        }
        Ok(Arc::new(move |change| {
            let mut current = current.lock();
            if let Some(text) = change {
                reject_bare_targets(text)?;
                let levels = Levels::parse(text).map_err(|error| format!("{error:#}"))?;
                handle.reload(levels).map_err(|error| error.to_string())?;
                text.clone_into(&mut current);
            }
            Ok(current.clone())
        }))
    }

    fn shows(&self, line: &Metadata<'_>) -> bool {
        self.targets.would_enable(line.target(), line.level())
    }
}

fn parts(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|part| !part.is_empty())
}

/// A target without a level is usually a mistyped level. `MICROCLUSTERD_LOG` still accepts one, for all of its lines.
fn reject_bare_targets(text: &str) -> Result<(), String> {
    let is_bare = |part: &&str| part.ends_with('=') || !part.contains('=') && part.parse::<LevelFilter>().is_err();
    match parts(text).find(is_bare) {
        Some(part) => Err(format!(
            "{part:?} is not a log level: use off, error, warn, info, debug or trace, optionally for one target, as in \
             `microcluster=debug`"
        )),
        None => Ok(()),
    }
}

impl<S: Subscriber> Layer<S> for Levels {
    fn register_callsite(&self, line: &'static Metadata<'static>) -> Interest {
        if self.shows(line) { Interest::always() } else { Interest::never() }
    }

    fn enabled(&self, line: &Metadata<'_>, _: Context<'_, S>) -> bool {
        self.shows(line)
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        let levels = self.targets.iter().map(|(_, level)| level).chain(self.targets.default_level());
        Some(levels.max().unwrap_or(LevelFilter::OFF))
    }
}

#[cfg(test)]
mod tests {
    use tracing::Level;

    use super::*;

    #[test]
    fn levels_are_read_target_by_target() {
        let targets = Levels::parse("warn,microcluster=debug,openraft=off").unwrap().targets;
        assert!(targets.would_enable("microcluster_db::log", &Level::DEBUG));
        let of_raft = Levels::parse("warn,microcluster::db::raft=debug").unwrap().targets;
        assert!(of_raft.would_enable("microcluster_db::raft::elections", &Level::DEBUG));
        assert!(!targets.would_enable("hyper", &Level::INFO));
        assert!(!targets.would_enable("openraft::core", &Level::ERROR));
        let rejected = format!("{:#}", Levels::parse("microcluster=loud").unwrap_err());
        assert!(rejected.contains("microcluster=loud"), "{rejected}");
        let rejected = format!("{:#}", Levels::parse("[member]=debug").unwrap_err());
        assert!(rejected.contains("spans"), "{rejected}");
    }

    #[test]
    fn only_an_explicit_level_silences_warnings() {
        let shows = |text, target, level| Levels::parse(text).unwrap().targets.would_enable(target, &level);
        for text in ["warning", "inof,hyper=off", "microclustr=debug", "info,", "microcluster=", "hyper=off, info", ""]
        {
            assert!(shows(text, "microcluster::daemon", Level::WARN), "{text}");
        }
        for text in ["off", "error", "microcluster=error"] {
            assert!(!shows(text, "microcluster::daemon", Level::WARN), "{text}");
        }
        assert!(shows("openraft", "openraft::core", Level::TRACE) && !shows("warning", "openraft", Level::ERROR));
    }
}
