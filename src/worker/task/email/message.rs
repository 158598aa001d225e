//! Builds the MIME message.

use std::path::Path;

use csv::StringRecord;
use lettre::Message;
use lettre::message::header::{self, ContentTransferEncoding, ContentType};
use lettre::message::{
    Attachment, Body, Mailbox, Mailboxes, MessageBuilder, MultiPart, SinglePart,
};
use sha2::{Digest as _, Sha256};

use super::smtp::Server;
use super::table::Table;
use super::{BYTES_MAX, Inputs, csv_file, read_file, workbook};

/// Maximum number of recipients.
const RECIPIENTS_MAX: usize = 1_000;

/// The table ends with the row that brings its HTML to this size.
const TABLE_BYTES_MAX: usize = 4 * 1024 * 1024;

const MEDIA_TYPES: [(&str, &str); 12] = [
    ("csv", "text/csv"),
    ("docx", "application/vnd.openxmlformats-officedocument.wordprocessingml.document"),
    ("gif", "image/gif"),
    ("gz", "application/gzip"),
    ("html", "text/html"),
    ("jpeg", "image/jpeg"),
    ("jpg", "image/jpeg"),
    ("json", "application/json"),
    ("pdf", "application/pdf"),
    ("png", "image/png"),
    ("xlsx", "application/vnd.openxmlformats-officedocument.spreadsheetml.sheet"),
    ("zip", "application/zip"),
];

fn mailboxes(input: &str, texts: &[String]) -> Result<Vec<Mailbox>, String> {
    let mut all = Vec::new();
    for text in texts.iter().map(|it| it.trim().trim_matches(',').trim()) {
        let parsed = text.parse::<Mailboxes>().ok().filter(|_| !text.contains(char::is_control));
        let parsed = parsed.or_else(|| text.is_empty().then(Mailboxes::new));
        all.extend(parsed.ok_or_else(|| {
            format!(
                "`{input}` has the invalid address {text:?}; write ann@example.com or \
                 \"Doe, Ann\" <ann@example.com>, and separate addresses with commas"
            )
        })?);
    }
    Ok(all)
}

/// Checks the addresses, and sets the headers. `key` is the same in all attempts of the task.
pub(super) fn head(inputs: &Inputs, server: &Server, key: &str) -> Result<MessageBuilder, String> {
    let from = Some(inputs.text("from")).filter(|it| !it.is_empty()).or_else(|| server.sender());
    let from = mailboxes("from", &Vec::from_iter(from.map(str::to_owned)))?;
    let [from] = <[Mailbox; 1]>::try_from(from).map_err(|_| {
        "the mail needs one sender; set the input `from`, or add ?from=NAME%40DOMAIN to the \
         connection's URL"
    })?;
    let list = |name| mailboxes(name, &inputs.list(name));
    let (to, cc, bcc, reply_to) = (list("to")?, list("cc")?, list("bcc")?, list("reply_to")?);
    if to.is_empty() {
        return Err("the input `to` has no address".to_owned());
    } else if to.len() + cc.len() + bcc.len() > RECIPIENTS_MAX {
        return Err(format!(
            "the mail has more than {RECIPIENTS_MAX} recipients; use a list address"
        ));
    }
    // Receivers can drop a mail that the author has allowed to be repeated.
    let id = format!("<{}@{}>", hex::encode(&Sha256::digest(key)[..16]), from.email.domain());
    let subject = inputs.text("subject").replace(char::is_control, " ");
    let mut head = Message::builder().from(from).subject(subject.trim()).message_id(Some(id));
    head = head.header(header::To::from(Mailboxes::from_iter(to)));
    if !cc.is_empty() {
        head = head.header(header::Cc::from(Mailboxes::from_iter(cc)));
    }
    if !bcc.is_empty() {
        head = head.header(header::Bcc::from(Mailboxes::from_iter(bcc)));
    }
    if !reply_to.is_empty() {
        head = head.header(header::ReplyTo::from(Mailboxes::from_iter(reply_to)));
    }
    Ok(head)
}

/// The text of a mail in both forms.
#[derive(Default)]
struct Content {
    plain: String,
    html: String,
}

fn escape(text: &str) -> String {
    let text = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
    text.replace("\r\n", "\n").replace(['\r', '\n'], "<br>")
}

impl Content {
    fn paragraph(&mut self, text: &str) {
        if !text.is_empty() {
            self.plain.extend([text.trim_end(), "\n\n"]);
            self.html.extend([r#"<p style="white-space:pre-wrap">"#, &escape(text), "</p>\n"]);
        }
    }

    fn row<'c>(&mut self, tag: &str, table: &Table, cells: impl Iterator<Item = &'c str>) {
        self.html.push_str("<tr>");
        for (at, (column, cell)) in table.columns.iter().zip(cells).enumerate() {
            let align = if column.is_number { r#" align="right""# } else { "" };
            self.html.extend(["<", tag, align, ">", &escape(cell), "</", tag, ">"]);
            self.plain.push_str(if at == 0 { "" } else { "\t" });
            self.plain.push_str(&cell.replace(char::is_control, " "));
        }
        self.html.push_str("</tr>\n");
        self.plain.push('\n');
    }

    /// Returns the table with its first rows, and their number.
    fn of_table(table: &Table, rows_max: usize) -> (Self, usize) {
        let (mut content, mut shown) = (Self::default(), 0);
        content.html.push_str(
            r#"<table border="1" cellpadding="4" style="border-collapse:collapse;white-space:pre-wrap">"#,
        );
        content.row("th", table, table.columns.iter().map(|column| column.name.as_str()));
        while shown < rows_max.min(table.rows.len()) && content.html.len() < TABLE_BYTES_MAX {
            content.row("td", table, table.rows[shown].iter());
            shown += 1;
        }
        content.html.push_str("</table>\n");
        (content, shown)
    }
}

fn has_extension(name: &str, extension: &str) -> bool {
    Path::new(name).extension().is_some_and(|it| it.eq_ignore_ascii_case(extension))
}

/// Replaces the characters that Windows does not allow in a file's name.
fn file_name(name: &str) -> String {
    name.replace(|c: char| c.is_control() || r#"/\:*?"<>|"#.contains(c), "_")
}

#[derive(Default)]
struct Attachments {
    parts: Vec<SinglePart>,
    bytes: usize,
}

impl Attachments {
    fn add(&mut self, name: &str, bytes: Vec<u8>) -> Result<(), String> {
        self.bytes += bytes.len();
        if self.bytes > BYTES_MAX {
            let limit = BYTES_MAX >> 20;
            return Err(format!("with {name}, the attachments exceed {limit} MiB; send a link"));
        }
        let known = MEDIA_TYPES.iter().find(|(extension, _)| has_extension(name, extension));
        let mut kind = known.map_or("application/octet-stream", |(_, kind)| kind).to_owned();
        if kind.starts_with("text/") && str::from_utf8(&bytes).is_ok() {
            kind.push_str("; charset=utf-8");
        }
        let kind = ContentType::parse(&kind).map_err(|error| error.to_string())?;
        // Any other encoding lets a server change the line ends.
        let body = Body::new_with_encoding(bytes, ContentTransferEncoding::Base64);
        let body = body.map_err(|_| format!("cannot encode {name}"))?;
        self.parts.push(Attachment::new(file_name(name)).body(body, kind));
        Ok(())
    }

    fn add_file(&mut self, path: &str, inputs: &Inputs) -> Result<(), String> {
        let mut bytes = read_file(path)?;
        if has_extension(path, "csv") && inputs.text("verbatim") == "false" {
            let file = csv_file::read(&bytes, inputs).map_err(|reason| {
                format!(
                    "cannot read {path}: {reason}; to attach it unchanged, set `verbatim: true`"
                )
            })?;
            bytes = csv_file::write(&file.records, file.delimiter)?;
        }
        self.add(&Path::new(path).file_name().unwrap_or_default().to_string_lossy(), bytes)
    }

    fn add_table(&mut self, name: &str, table: &Table) -> Result<(), String> {
        if !has_extension(name, "csv") {
            return self.add(name, workbook::write(table)?);
        }
        let header: StringRecord = table.columns.iter().map(|column| &column.name).collect();
        self.add(name, csv_file::write([&header].into_iter().chain(&table.rows), b',')?)
    }
}

/// Adds the text, the result and the files. Every row is in the table or in an attachment.
pub(super) fn compose(
    head: MessageBuilder,
    inputs: &Inputs,
    table: Option<&Table>,
) -> Result<Message, String> {
    let (mut content, mut attachments) = (Content::default(), Attachments::default());
    content.paragraph(inputs.text("body"));
    if let Some(table) = table {
        let (format, count) = (inputs.text("format"), table.rows.len());
        let name = Some(inputs.text("filename")).filter(|name| !name.is_empty());
        let name = file_name(name.unwrap_or("result.xlsx"));
        let rows_max = inputs.text("table_rows").parse().unwrap_or(usize::MAX);
        let mut is_attached = matches!(format, "attachment" | "both");
        content.paragraph(if count == 0 { "The result has no rows." } else { "" });
        if format != "attachment" && !table.columns.is_empty() {
            let (Content { plain, html }, shown) = Content::of_table(table, rows_max);
            if shown < count {
                is_attached = true;
                content.paragraph(&format!(
                    "The table shows the first {shown} of {count} rows. All rows are in {name}."
                ));
            }
            content.plain.push_str(&plain);
            content.html.push_str(&html);
        }
        if is_attached {
            attachments.add_table(&name, table)?;
        }
    }
    for path in inputs.list("attach") {
        attachments.add_file(&path, inputs)?;
    }
    let html = format!("<!DOCTYPE html>\n<html><body>\n{}</body></html>\n", content.html);
    let mut parts = MultiPart::alternative_plain_html(content.plain, html);
    if !attachments.parts.is_empty() {
        let mixed = MultiPart::mixed().multipart(parts);
        parts = attachments.parts.into_iter().fold(mixed, MultiPart::singlepart);
    }
    head.multipart(parts).map_err(|error| format!("cannot build the mail: {error}"))
}
