//! Limits and formats of bundles, workspaces and Unicode names, which are too large or too
//! low-level for a script.

use quorate_model::command::{PutBundle, PutSetting, StartRun, WorkflowSource};
use quorate_model::format::Since;
use quorate_model::workflow::validate::{DefinitionError, TASKS_MAX};
use quorate_model::workflow::{
    Definition, INPUTS_MAX, Input, PATH_BYTES_MAX, PATH_ENTRIES_MAX, TriggerDefinition,
    WorkspaceSpec,
};
use quorate_model::{
    Command, FormatVersion, NAME_CHARS_MAX, Name, Rejection, RunId, ScheduleId, SettingValue,
    WorkflowPattern,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::notation::{self, name};
use crate::script::bundle_id;

fn encode(format: FormatVersion, value: &impl Serialize) -> Option<Vec<u8>> {
    format.scope(|| bincode::serde::encode_to_vec(value, bincode::config::standard())).ok()
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    let decode = || bincode::serde::decode_from_slice(bytes, bincode::config::standard());
    FormatVersion::V2.scope(decode).ok().map(|(value, _)| value)
}

#[track_caller]
fn assert_needs_format_2<T>(value: &T)
where
    T: Serialize + DeserializeOwned + PartialEq + std::fmt::Debug,
{
    assert_eq!(FormatVersion::required_by(value), FormatVersion::V2, "{value:?}");
    assert_eq!(encode(FormatVersion::V1, value), None, "{value:?}");
    let bytes = encode(FormatVersion::V2, value).expect("format 2 holds it");
    assert_eq!(decode::<T>(&bytes).as_ref(), Some(value));
}

fn input(task: u32) -> Input {
    Input { task, path: None, to: None }
}

#[test]
fn format_1_refuses_every_addition() {
    let plain = notation::workflow("a").unwrap();
    assert_eq!(FormatVersion::required_by(&plain), FormatVersion::V1);
    assert_needs_format_2(&Definition { bundle: Since(Some(bundle_id(1))), ..plain.clone() });
    assert_needs_format_2(&notation::workflow("a:workdir=x").unwrap());
    assert_needs_format_2(&Command::PutBundle(PutBundle {
        id: bundle_id(1),
        bytes: 1,
        files: 1,
        uploader: Default::default(),
    }));
    let unsaved = WorkflowSource::Unsaved { name: name("w"), definition: plain };
    assert_needs_format_2(&StartRun::new(RunId::default(), unsaved));
    let value = SettingValue::environment([].into(), Some("true".to_owned()));
    assert_needs_format_2(&PutSetting {
        name: name("e"),
        value,
        expected: None,
        workflows: Since(None),
    });
    assert_needs_format_2(&Rejection::NoSuchBundle { bundle: bundle_id(1) });
    assert_needs_format_2(&DefinitionError::BadWorkspace { id: name("a"), why: String::new() });
    assert_needs_format_2(&notation::trigger("up?true"));
    assert_needs_format_2(&TriggerDefinition {
        reads_headers: Since(true),
        ..notation::trigger("up")
    });
    assert_needs_format_2(&name("抽取"));
    assert_needs_format_2(&"etl:夜间".parse::<ScheduleId>().unwrap());
    assert_needs_format_2(&"日报-*".parse::<WorkflowPattern>().unwrap());
}

#[test]
fn environment_without_setup_needs_no_new_format() {
    for setup in [None, Some(String::new())] {
        let value = SettingValue::environment([].into(), setup);
        assert_eq!(value, SettingValue::Environment([].into()));
    }
}

#[test]
fn names_may_use_any_script() {
    for good in ["每日汇总", "Größe", "данные-1", "データ", "데이터", "हिन्दी", "ข้อมูล", "٣a"]
    {
        assert_eq!(good.parse::<Name>().unwrap().as_str(), good);
    }
    assert!(name("日期_2").is_identifier() && name("_").is_identifier());
    assert!(["2日", "日-期", "a.b"].iter().all(|text| !name(text).is_identifier()));
}

#[test]
fn names_have_no_symbols_and_nothing_invisible() {
    #[rustfmt::skip]
    let bad = [
        "\u{301}", "_\u{301}", "a-\u{94d}", "a\u{200b}", "a\u{200d}b", "a\u{202e}", "\u{3164}",
        "a\u{fe0f}", "a\u{a0}", "日\u{3000}报", "日／报", "日。", "a²", "a·b", "🚀",
    ];
    for text in bad {
        assert!(text.parse::<Name>().is_err(), "{text:?}");
        assert!(serde_json::from_value::<Name>(text.into()).is_err(), "{text:?}");
    }
    let decomposed = "cafe\u{301}".parse::<Name>().unwrap_err();
    assert!(decomposed.to_string().contains("normalization form C"), "{decomposed}");
}

#[test]
fn name_is_limited_in_characters_and_in_bytes() {
    assert!(format!("é{}", "a".repeat(NAME_CHARS_MAX - 1)).parse::<Name>().is_ok());
    assert!(format!("é{}", "a".repeat(NAME_CHARS_MAX)).parse::<Name>().is_err());
    assert!("日".repeat(80).parse::<Name>().is_ok());
    let error = "日".repeat(81).parse::<Name>().unwrap_err();
    assert_eq!(error.advice(), "use at most 240 bytes of UTF-8");
}

#[test]
fn stored_name_decodes_without_the_unicode_tables_of_its_writer() {
    // Unassigned today, so it stands for a letter of a later Unicode version.
    let future = "a\u{50000}";
    assert!(future.parse::<Name>().is_err());
    let bytes = encode(FormatVersion::V2, &future).unwrap();
    assert_eq!(decode::<Name>(&bytes).unwrap().as_str(), future);
    assert_eq!(decode::<ScheduleId>(&bytes).unwrap().to_string(), future);
    assert_eq!(decode::<WorkflowPattern>(&bytes).unwrap().to_string(), future);
    for bad in ["", "..", "日/报", "a b"] {
        assert_eq!(decode::<Name>(&encode(FormatVersion::V2, &bad).unwrap()), None, "{bad:?}");
    }
}

#[test]
fn workspace_is_limited() {
    let is_valid = |workspace: WorkspaceSpec| {
        let mut definition = notation::workflow("a b<-a").unwrap();
        definition.tasks[1].workspace = Since(Some(Box::new(workspace)));
        definition.validate().is_ok()
    };
    let none = WorkspaceSpec::default;
    for (extra, fits) in [(0, true), (1, false)] {
        let inputs = vec![input(0); INPUTS_MAX + extra];
        assert_eq!(is_valid(WorkspaceSpec { inputs, ..none() }), fits);
        let path = vec!["bin".to_owned(); PATH_ENTRIES_MAX + extra];
        assert_eq!(is_valid(WorkspaceSpec { path, ..none() }), fits);
        let workdir = Some("x".repeat(PATH_BYTES_MAX + extra));
        assert_eq!(is_valid(WorkspaceSpec { workdir, ..none() }), fits);
    }
    for bad in ["a:b", "a\0", ""] {
        assert!(!is_valid(WorkspaceSpec { path: vec![bad.to_owned()], ..none() }), "{bad:?}");
    }
}

#[test]
fn inputs_are_checked_in_the_longest_chain() {
    let count = u32::try_from(TASKS_MAX).unwrap();
    let mut definition = notation::wide(count, 1);
    let takes = |task| {
        Since(Some(Box::new(WorkspaceSpec { inputs: vec![input(task)], ..Default::default() })))
    };
    for at in 1..count {
        definition.tasks[at as usize].workspace = takes(at / 2);
    }
    assert_eq!(definition.validate(), Ok(()));
    definition.tasks[5_000].workspace = takes(5_001);
    let error = definition.validate().unwrap_err().to_string();
    assert!(error.contains("task t5000: input t5001 is not upstream"), "{error}");
}
