//! `SQOOP` tasks: a custom script, or a form that describes the source and the target.

use super::context::Context;
use super::fields::Fields;
use super::read::read_params;
use super::script;
use super::spark::split_setting;
use super::task::{Body, Converted};
use super::text::escape;
use crate::yaml::Map;

/// The fields that are the value of one option.
const SOURCE_HIVE: &[(&str, &str)] =
    &[("hiveDatabase", "--hcatalog-database"), ("hiveTable", "--hcatalog-table")];
const SOURCE_PARTITION: &[(&str, &str)] = &[
    ("hivePartitionKey", "--hcatalog-partition-keys"),
    ("hivePartitionValue", "--hcatalog-partition-values"),
];
const TARGET_TABLE: &[(&str, &str)] =
    &[("hiveDatabase", "--hive-database"), ("hiveTable", "--hive-table")];
const TARGET_PARTITION: &[(&str, &str)] = &[
    ("hivePartitionKey", "--hive-partition-key"),
    ("hivePartitionValue", "--hive-partition-value"),
];
const TARGET_HIVE: &[(&str, &str)] =
    &[("replaceDelimiter", "--hive-delims-replacement"), ("hiveTargetDir", "--target-dir")];
const DELIMITERS: &[(&str, &str)] =
    &[("fieldsTerminated", "--fields-terminated-by"), ("linesTerminated", "--lines-terminated-by")];

struct Command<'x, 'c, 'a> {
    context: &'x mut Context<'c, 'a>,
    inputs: Map,
    /// The pieces of the command line, as shell text.
    args: Vec<String>,
}

pub(super) fn convert(context: &mut Context<'_, '_>, params: &Fields) -> Converted {
    context.needs_program("sqoop");
    params.ignore(&[
        "customShell",
        "isCustomTask",
        "jobName",
        "modelType",
        "concurrency",
        "splitBy",
    ]);
    params.ignore(&["sourceType", "sourceParams", "targetType", "targetParams"]);
    params.ignore(&["hadoopCustomParams", "sqoopAdvancedParams"]);
    if params.word("jobType") == "CUSTOM" {
        context.resources(params)?;
        return script::command(context, &params.text("customShell"));
    }
    let tool = params.word("modelType");
    let mut conf = Map::new();
    conf.set_nonempty("mapred.job.name", context.template(&params.word("jobName")));
    conf.set_nonempty(
        "sqoop.export.records.per.statement",
        (tool == "export" && context.workflow.since(3, 2, 1)).then_some("1"),
    );
    for param in read_params(params.get("hadoopCustomParams")) {
        let words = context.fixed_words(&format!("{}={}", param.name, param.value));
        let setting = words.filter(|words| words.len() == 1).and_then(|it| split_setting(&it[0]));
        let (name, value) = setting.ok_or("a Hadoop parameter needs a shell; write a script")?;
        conf.set(&name, value.template());
    }
    let mut command =
        Command { context, inputs: Map::new().with("tool", escape(&tool)), args: Vec::new() };
    for param in read_params(params.get("sqoopAdvancedParams")) {
        command.args.extend([param.name, param.value]);
    }
    let mappers = params.count("concurrency");
    if mappers > 0 {
        command.flags(&["-m", &mappers.to_string()]);
    }
    if mappers > 1 {
        command.options(params, &[("splitBy", "--split-by")]);
    }
    let (source, target) = (params.object("sourceParams"), params.object("targetParams"));
    command.source(&params.variant("sourceType", &[]), &source)?;
    command.target(&params.variant("targetType", &[]), &target)?;
    let Command { context, mut inputs, args } = command;
    context.report_unknown(&[source.unread(), target.unread()].concat());
    inputs.set_nonempty("conf", conf);
    inputs.set("interpret", true);
    inputs.set_nonempty("args", context.words(&args.join(" "))?);
    Ok(Body::uses("sqoop", inputs))
}

impl Command<'_, '_, '_> {
    fn flags(&mut self, words: &[&str]) {
        self.args.extend(words.iter().map(|&word| word.to_owned()));
    }

    fn options(&mut self, fields: &Fields, options: &[(&str, &str)]) {
        for (field, option) in options {
            let value = fields.text(field);
            if !value.is_empty() {
                self.flags(&[option, &value]);
            }
        }
    }

    /// Adds options that DolphinScheduler passes only together.
    fn pair(&mut self, fields: &Fields, options: &[(&str, &str)]) {
        let values: Vec<String> = options.iter().map(|(field, _)| fields.text(field)).collect();
        if !values.iter().any(String::is_empty) {
            self.options(fields, options);
        }
    }

    /// For a database, DolphinScheduler quotes a delimiter only if it has no quotes of its own.
    fn delimiters(&mut self, fields: &Fields, is_database: bool) {
        for (field, option) in DELIMITERS {
            let value = fields.text(field);
            let quote = if is_database && value.contains('\'') { "" } else { "'" };
            if !value.is_empty() {
                self.flags(&[option, &format!("{quote}{value}{quote}")]);
            }
        }
    }

    fn switches(&mut self, fields: &Fields, switches: &[(&str, &[&str])]) {
        switches
            .iter()
            .filter(|(field, _)| fields.flag(field))
            .for_each(|(_, words)| self.flags(words));
    }

    fn connect(&mut self, fields: &Fields, key: &str, kind: &str) -> Result<(), String> {
        let source = self.context.data_source(fields, key, kind)?;
        match kind {
            "HANA" => self.flags(&["--driver", "com.sap.db.jdbc.Driver"]),
            "SQLSERVER" if key == "srcDatasource" => {
                self.flags(&["--driver", "com.microsoft.sqlserver.jdbc.SQLServerDriver"]);
            }
            _ => {}
        }
        let values = self.context.jdbc(&source);
        for (input, value) in ["connect", "username", "password"].into_iter().zip(values) {
            self.inputs.set(input, value.template());
        }
        Ok(())
    }

    fn source(&mut self, kind: &str, source: &Fields) -> Result<(), String> {
        match kind {
            "HIVE" => {
                self.options(source, SOURCE_HIVE);
                self.pair(source, SOURCE_PARTITION);
            }
            "HDFS" => self.options(source, &[("exportDir", "--export-dir")]),
            _ => return self.database_source(kind, source),
        }
        Ok(())
    }

    fn database_source(&mut self, kind: &str, source: &Fields) -> Result<(), String> {
        source.ignore(&["srcType", "srcTable", "srcColumns", "srcColumnType", "srcQuerySql"]);
        self.connect(source, "srcDatasource", kind)?;
        if source.number("srcQueryType") == 1 {
            let query = source.word("srcQuerySql");
            let word = if query.to_lowercase().contains("where") { "AND" } else { "WHERE" };
            self.flags(&["--query", &format!("\"{query} {word} \\$CONDITIONS\"")]);
        } else {
            self.options(source, &[("srcTable", "--table")]);
            let has_choice = kind == "MYSQL" && self.context.workflow.since(3, 2, 0);
            if !has_choice || source.number("srcColumnType") == 1 {
                self.options(source, &[("srcColumns", "--columns")]);
            }
        }
        for (field, option) in
            [("mapColumnHive", "--map-column-hive"), ("mapColumnJava", "--map-column-java")]
        {
            let pairs = read_params(source.get(field)).into_iter();
            let pairs: Vec<_> = pairs.map(|pair| format!("{}={}", pair.name, pair.value)).collect();
            if !pairs.is_empty() {
                self.flags(&[option, &pairs.join(",")]);
            }
        }
        Ok(())
    }

    fn target(&mut self, kind: &str, target: &Fields) -> Result<(), String> {
        match kind {
            "HIVE" => {
                self.flags(&["--hive-import"]);
                self.pair(target, TARGET_TABLE);
                self.pair(target, TARGET_PARTITION);
                self.options(target, TARGET_HIVE);
                self.switches(target, &[("createHiveTable", &["--create-hive-table"])]);
                self.switches(target, &[("dropDelimiter", &["--hive-drop-import-delims"])]);
                self.switches(
                    target,
                    &[("hiveOverWrite", &["--hive-overwrite", "--delete-target-dir"])],
                );
            }
            "HDFS" => {
                self.options(
                    target,
                    &[("targetPath", "--target-dir"), ("compressionCodec", "--compression-codec")],
                );
                self.args.push(target.text("fileType"));
                self.switches(target, &[("deleteTargetDir", &["--delete-target-dir"])]);
                self.delimiters(target, false);
                self.flags(&["--null-non-string", "NULL", "--null-string", "NULL"]);
            }
            _ => {
                let update =
                    [("targetUpdateKey", "--update-key"), ("targetUpdateMode", "--update-mode")];
                target.ignore(&["targetType", "targetUpdateKey", "targetUpdateMode"]);
                self.connect(target, "targetDatasource", kind)?;
                self.options(target, &[("targetTable", "--table"), ("targetColumns", "--columns")]);
                self.delimiters(target, true);
                if target.flag("isUpdate") {
                    self.pair(target, &update);
                }
            }
        }
        Ok(())
    }
}
