//! Recovers the code of a reason from the frozen sentence that formats 1 and 2 store.
//!
//! No other code reads meaning from a stored sentence. Only a whole text matches, and only against
//! the sentences that a release could have written to that [`Place`]. The caller excludes text that
//! the record shows to be a user's.

use super::catalog::{CATALOG, Declaration, Kind};
use super::{Reason, ReasonArgument, split_template};

/// Where formats 1 and 2 store a sentence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Place {
    /// The note of a task.
    Note,
    /// The summary of a failed run, in an alert or in the note of its parent task.
    Summary,
    /// Any record of a run that did not start.
    Start,
    /// The outcome of an attempt.
    Attempt,
    /// The cancellation of a child run.
    Stop,
    /// The pause of a schedule.
    Pause,
    /// The note of an abandoned job.
    Job,
    /// The detail of a definition error.
    Definition,
}

/// Decodes a sentence stored in one of these places. An unknown sentence is free text.
pub(crate) fn decode(text: &str, places: &[Place]) -> Reason {
    decode_if(text, &|place| places.contains(&place))
}

fn decode_if(text: &str, is_possible: &dyn Fn(Place) -> bool) -> Reason {
    let decoded = CATALOG.iter().find_map(|declared| {
        let (_, sentence) = declared.frozen.filter(|(place, _)| is_possible(*place))?;
        capture(declared, sentence, text)
    });
    decoded.unwrap_or_else(|| Reason::text(text))
}

fn capture(declared: &Declaration, sentence: &str, text: &str) -> Option<Reason> {
    let (prefix, placeholders) = split_template(sentence);
    let (mut rest, mut args) = (text.strip_prefix(prefix)?, Vec::new());
    for (name, literal) in placeholders {
        let (value, after) =
            if literal.is_empty() { (rest, "") } else { rest.split_once(literal)? };
        let is_word = !value.is_empty() && !value.contains(|c: char| c.is_whitespace() || c == ':');
        let value = match declared.args.iter().find(|(known, _)| *known == name)?.1 {
            Kind::Number => ReasonArgument::Number(value.parse().ok()?),
            Kind::Word if !is_word => return None,
            Kind::Word | Kind::Text => ReasonArgument::Text(value.to_owned()),
        };
        args.push((name, value));
        rest = after;
    }
    Some(Reason::new(declared.code, args)).filter(|reason| reason.stored_text() == text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_frozen_sentence_decodes_to_its_code_and_only_in_its_place() {
        for declared in CATALOG {
            let Some((place, _)) = declared.frozen else { continue };
            let args = declared.args.iter().zip(2..).map(|(&(name, kind), number)| match kind {
                Kind::Number => (name, ReasonArgument::Number(number)),
                Kind::Word => (name, ReasonArgument::Text(format!("任务.{number}"))),
                Kind::Text => (name, ReasonArgument::Text(format!("a=b, c={{{name}}}"))),
            });
            let reason = Reason::new(declared.code, args.collect());
            let text = reason.stored_text();
            assert_eq!(decode(&text, &[place]), reason);
            assert_eq!(decode_if(&text, &|other| other != place), Reason::text(text));
        }
    }

    #[test]
    fn similar_text_is_free_text() {
        for text in [
            "",
            "ann says nobody answered in time",
            "nobody answered in time, so I cancelled",
            "no workflow needs this",
            "env.DAY: failed",
            "the outputs take many bytes; 3 is the most",
            "the outputs take 007 bytes; 3 is the most",
        ] {
            assert_eq!(decode_if(text, &|_| true), Reason::text(text));
        }
    }
}
