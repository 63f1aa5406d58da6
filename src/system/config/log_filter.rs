//! The value of `log.level`: a default level, and optionally other levels for some log targets
//! (module paths).
//!
//! The parser of `tracing` takes an unknown word for the name of a target, and logs only the
//! targets that a filter names. So with that parser alone, a misspelt level, or a filter without a
//! default level, would silently turn off the log, including the audit log. This module refuses a
//! word on its own unless it is a level, is `chickadee`, or contains `::`. It also supplies `info`
//! as the default level.

use tracing_subscriber::filter::{LevelFilter, Targets};

/// Parses a filter. The error describes the problem without naming the setting.
pub fn parse(text: &str) -> Result<Targets, String> {
    let wrong =
        |why: &dyn std::fmt::Display| format!("not a filter of log levels: {text:?} ({why})");
    let unknown = |word: &str| {
        wrong(&format_args!("{word:?} is none of off, error, warn, info, debug, trace"))
    };
    // Of two directives for the same target, the later one wins.
    let mut directives = vec![LevelFilter::INFO.to_string()];
    for directive in text.split(',').map(str::trim).filter(|part| !part.is_empty()) {
        let target = directive.split('=').next().unwrap_or_default().trim();
        if target.contains(|it: char| it.is_whitespace() || matches!(it, ';' | '#' | '"' | '\'')) {
            return Err(wrong(&"separate its parts with commas"));
        }
        directives.push(match (directive.rsplit_once('='), level(directive)) {
            (Some((target, word)), _) => {
                let level = level(word.trim()).ok_or_else(|| unknown(word))?;
                format!("{}={level}", target.trim())
            }
            (None, Some(level)) => level.to_string(),
            (None, None) if directive == "chickadee" || directive.contains("::") => {
                format!("{directive}={}", LevelFilter::TRACE)
            }
            (None, None) => return Err(unknown(directive)),
        });
    }
    directives.join(",").parse().map_err(|error| wrong(&error))
}

/// Returns the level that a word of `tracing` or of Redis's `loglevel` names.
fn level(word: &str) -> Option<LevelFilter> {
    match word.to_ascii_lowercase().as_str() {
        "" => None,
        "nothing" => Some(LevelFilter::OFF),
        "warning" => Some(LevelFilter::WARN),
        "notice" => Some(LevelFilter::INFO),
        "verbose" => Some(LevelFilter::DEBUG),
        other => other.parse().ok(),
    }
}

#[cfg(test)]
mod tests {
    use tracing::Level;

    use super::*;

    /// Returns the most detailed level that a filter lets through for a target.
    fn logged(filter: &str, target: &str) -> Option<Level> {
        let filter = parse(filter).unwrap();
        let levels = [Level::TRACE, Level::DEBUG, Level::INFO, Level::WARN, Level::ERROR];
        levels.into_iter().find(|level| filter.would_enable(target, level))
    }

    #[test]
    fn the_levels_of_redis_are_understood() {
        for (filter, level) in [
            ("warning", Some(Level::WARN)),
            ("Notice", Some(Level::INFO)),
            ("verbose", Some(Level::DEBUG)),
            ("nothing", None),
            ("off", None),
            ("debug,", Some(Level::DEBUG)),
            ("error, chickadee::audit = verbose", Some(Level::DEBUG)),
        ] {
            assert_eq!(logged(filter, "chickadee::audit"), level, "{filter}");
        }
    }

    #[test]
    fn a_level_for_one_target_leaves_the_others_on() {
        for filter in ["chickadee::peer=trace", "chickadee::peer"] {
            assert_eq!(logged(filter, "chickadee::peer"), Some(Level::TRACE), "{filter}");
            assert_eq!(logged(filter, "chickadee::audit"), Some(Level::INFO), "{filter}");
        }
        assert_eq!(logged("off,quinn=debug", "chickadee::audit"), None);
    }

    #[test]
    fn an_unknown_word_is_refused() {
        for filter in ["inof", "fatal", "info,quiet", "quinn=loud", "quinn=", "a=b=c"] {
            assert!(parse(filter).unwrap_err().contains("is none of off, error"), "{filter}");
        }
        assert!(parse("info debug").unwrap_err().contains("separate its parts with commas"));
    }
}
