//! The messages of one language. `docs/internals/translations.md` describes the file.

use std::collections::HashMap;
use std::fmt;

use quorate_wire::placeholder::{capture, fill};
use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer};

/// Longer sentences and deeper parts stay English, because users control the size of an error.
const SENTENCE_BYTES_MAX: usize = 2_048;
const DEPTH_MAX: usize = 12;

/// A family of sentences that the API gives only as English text.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Topic {
    /// Errors, and the findings of validation.
    Error,
    /// Descriptions of waits, workers and triggers.
    Status,
    /// Descriptions of schedules.
    Timing,
}

#[derive(Debug, Deserialize)]
pub(super) struct Catalog {
    pub(super) messages: HashMap<String, String>,
    pub(super) reasons: HashMap<String, String>,
    errors: Patterns,
    statuses: Patterns,
    timings: Patterns,
}

impl Catalog {
    pub(super) fn sentence(&self, topic: Topic, text: &str) -> String {
        match topic {
            Topic::Error => self.errors.translate(text, 0),
            Topic::Status => self.statuses.translate(text, 0),
            Topic::Timing => self.timings.translate(&text.to_lowercase(), 0),
        }
    }
}

/// English templates and their translations, in the order of the file. The first match wins.
#[derive(Debug, Default)]
struct Patterns(Vec<(String, String)>);

impl Patterns {
    /// Copies the value of `{name}`, and translates the value of `{*name}` in turn.
    fn translate(&self, text: &str, depth: usize) -> String {
        if text.is_empty() || text.len() > SENTENCE_BYTES_MAX || depth > DEPTH_MAX {
            return text.to_owned();
        }
        let found = self.0.iter().find_map(|(english, own)| Some((capture(english, text)?, own)));
        let Some((values, translation)) = found else { return text.to_owned() };
        fill(translation, |name| {
            let &(_, value) = values.iter().find(|pair| pair.0 == name.trim_start_matches('*'))?;
            let is_nested = name.starts_with('*');
            Some(if is_nested { self.translate(value, depth + 1) } else { value.to_owned() })
        })
    }
}

impl<'de> Deserialize<'de> for Patterns {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self::default())
    }
}

impl<'de> Visitor<'de> for Patterns {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("English templates with their translations")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some(entry) = map.next_entry()? {
            self.0.push(entry);
        }
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use quorate_expression::{Cron, Dialect};

    use super::*;

    fn chinese() -> Catalog {
        serde_json::from_str(crate::language::CHINESE).unwrap()
    }

    #[test]
    fn no_pattern_is_hidden_by_an_earlier_one() {
        let Catalog { errors, statuses, timings, .. } = chinese();
        let mut hidden = Vec::new();
        for Patterns(all) in [&errors, &statuses, &timings] {
            for (at, (english, _)) in all.iter().enumerate() {
                let earlier = all[..at].iter().find(|(other, _)| capture(other, english).is_some());
                hidden.extend(earlier.map(|(other, _)| format!("{other:?} hides {english:?}")));
            }
        }
        assert!(hidden.is_empty(), "{}", hidden.join("\n"));
    }

    #[test]
    fn every_form_of_schedule_description_is_translated() {
        let catalog = chinese();
        let describe = |pattern: &str| {
            let english = Cron::read(pattern, Dialect::Posix).unwrap().describe().unwrap();
            catalog.sentence(Topic::Timing, &english)
        };
        assert_eq!(describe("30 2 * * *"), "每天 02:30");
        assert_eq!(describe("0 6,18 1,15 * *"), "每月 1、15 日 06:00、18:00");
        assert_eq!(describe("*/30 9-17 * * 1-5"), "周一至周五，09:00 至 17:30 每 30 分钟");
        for time in ["0 1,2,5", "* *", "*/5 *", "0 *", "5 *", "0 */2", "0 9-17", "*/10 * *"] {
            for days in ["* * *", "* * 2,4,6", "* 1-4 3-7", "L * *", "1 5-8 *", "1,2,9 9-12 *"] {
                let text = describe(&format!("{time} {days}"));
                assert!(!text.contains(|c: char| c.is_ascii_alphabetic()), "{time} {days}: {text}");
            }
        }
    }

    #[test]
    fn values_in_a_sentence_are_copied_unchanged() {
        let catalog = chinese();
        let error = |text: &str| catalog.sentence(Topic::Error, text);
        assert_eq!(error("secret failed not found"), "密钥 failed 不存在");
        let value = r#""a\" is not a valid {what} list""#;
        let text = format!("{value} is not a valid task id");
        assert_eq!(error(&text), format!("{value} 不是有效的任务 ID"));
        for unknown in ["something new".to_owned(), "a; ".repeat(600), "a; ".repeat(100_000)] {
            assert_eq!(error(&unknown), unknown);
        }
    }
}
