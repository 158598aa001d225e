//! JSON Schemas of the identifiers, which are strings or numbers in JSON. Other types derive theirs.

use super::bundle::BundleId;
use super::id::{BackfillId, Name, RunId, WorkerId};
use super::namespace::Namespace;
use super::namespace_record::Member;
use super::schedule::ScheduleId;
use super::token::WorkflowPattern;

/// Gives a type an unnamed schema: that of a scalar, with an optional constraint.
#[doc(hidden)]
#[macro_export]
macro_rules! scalar_schema {
    ($type:ident as $scalar:ty $(, $keyword:literal: $value:literal)?) => {
        impl schemars::JsonSchema for $type {
            fn inline_schema() -> bool {
                true
            }

            fn schema_name() -> std::borrow::Cow<'static, str> {
                stringify!($type).into()
            }

            fn json_schema(generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
                let schema = generator.subschema_for::<$scalar>();
                $(
                    let mut schema = schema;
                    schema.insert($keyword.into(), $value.into());
                )?
                schema
            }
        }
    };
}

// Names may have letters of any script. Many regular expression engines lack `\p{L}`, so the
// pattern only excludes the ASCII characters that are not allowed.
scalar_schema!(
    Name as String,
    "pattern": r"^([^:]+::)?[^\x00-/:-@\x5b-\x5e`{-\x7f][^\x00-,/:-@\x5b-\x5e`{-\x7f]{0,127}$"
);
scalar_schema!(BackfillId as u64);
scalar_schema!(BundleId as String, "pattern": "^[0-9a-f]{64}$");
scalar_schema!(Member as String);
scalar_schema!(Namespace as String);
scalar_schema!(RunId as String, "format": "uuid");
scalar_schema!(ScheduleId as String);
scalar_schema!(WorkerId as u64);
scalar_schema!(WorkflowPattern as String);
