//! Parses YAML, and therefore JSON, into a tree with source positions.
//!
//! This is the only module that uses the YAML library. It uses the event parser of serde-saphyr,
//! because the serde interface stops at the first type error and we report all errors.

use std::borrow::Cow;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::rc::Rc;

use serde_saphyr::granit_parser::{
    self as yaml, ErrorKind, Event, Parser, ScalarKind, ScanError, Tag,
};

use crate::diagnostic::{Code, Diagnostic, Span};
use crate::number;

/// Maximum document size in bytes. It equals the API's limit for a request body.
pub const DOCUMENT_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Maximum nesting of mappings and lists. A workflow needs six levels.
pub const DEPTH_MAX: usize = 32;

/// Maximum nesting once aliases are expanded. An anchor can contain aliases, so a chain of them
/// nests deeper than the text does.
pub const ALIASED_DEPTH_MAX: usize = 2 * DEPTH_MAX;

/// Maximum number of keys, values, lists and mappings, with aliases expanded. It allows ten
/// thousand tasks of twenty nodes each, and fifty thousand edges.
pub const NODES_MAX: usize = 250_000;

/// Maximum number of string bytes that aliases may add.
const ALIASED_BYTES_MAX: usize = DOCUMENT_BYTES_MAX;

/// A node of the tree.
#[derive(Clone, Debug)]
pub(crate) struct Node<'t> {
    pub(crate) value: Value<'t>,
    pub(crate) place: Place,
}

/// The content of a node. Lists and mappings are shared, so an alias copies nothing.
#[derive(Clone, Debug)]
pub(crate) enum Value<'t> {
    Scalar(Scalar<'t>),
    List(Rc<Vec<Node<'t>>>),
    Map(Rc<Vec<(Key<'t>, Node<'t>)>>),
}

/// A key of a mapping.
#[derive(Clone, Debug)]
pub(crate) struct Key<'t> {
    pub(crate) text: Cow<'t, str>,
    pub(crate) place: Place,
    /// Whether this is the merge key `<<`. Only [`read_unmerged`] leaves such keys in the tree.
    pub(crate) is_merge: bool,
}

/// A scalar as written. It is interpreted later, when the expected type is known.
#[derive(Clone, Debug)]
pub(crate) struct Scalar<'t> {
    pub(crate) text: Cow<'t, str>,
    pub(crate) style: Style,
    /// Whether a tag such as `!!float` states the type.
    pub(crate) has_tag: bool,
}

/// How a scalar is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Style {
    /// Unquoted: may be a number, a boolean or null.
    Plain,
    /// Quoted: always a string.
    Quoted,
    /// A `|` block: a string whose lines correspond to lines of the document.
    Literal,
    /// A `>` block: always a string.
    Folded,
}

/// The position of a node in the source.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Place {
    pub(crate) span: Span,
    /// The first byte.
    pub(crate) from: usize,
    /// The end offset, exclusive.
    pub(crate) to: usize,
}

impl Scalar<'_> {
    /// Interprets the scalar by the YAML 1.2 core schema, in which `no` is a string.
    pub(crate) fn json(&self) -> serde_json::Value {
        if self.style != Style::Plain {
            return self.text.as_ref().into();
        }
        self.unquoted()
    }

    /// Interprets the scalar as if it had no quotes. This is for keys that take a number or a
    /// boolean, because programs that generate files often quote every value.
    pub(crate) fn unquoted(&self) -> serde_json::Value {
        match self.text.as_ref() {
            "" | "~" | "null" | "Null" | "NULL" => serde_json::Value::Null,
            "true" | "True" | "TRUE" => true.into(),
            "false" | "False" | "FALSE" => false.into(),
            text => number::parse(text).map_or_else(|| text.into(), serde_json::Value::Number),
        }
    }

    pub(crate) fn is_null(&self) -> bool {
        self.style == Style::Plain && self.json().is_null()
    }
}

/// Reads a document and expands its merge keys.
///
/// # Errors
///
/// Returns the first syntax error or exceeded limit.
pub(crate) fn read(text: &str) -> Result<Node<'_>, Diagnostic> {
    build(text, Builder::default())
}

/// Like [`read`], but keeps merge keys as entries, so that the tree matches the text.
pub(crate) fn read_unmerged(text: &str) -> Result<Node<'_>, Diagnostic> {
    build(text, Builder { keeps_merge_keys: true, ..Builder::default() })
}

fn build<'t>(text: &'t str, mut builder: Builder<'t>) -> Result<Node<'t>, Diagnostic> {
    if text.len() > DOCUMENT_BYTES_MAX {
        let bytes = text.len();
        let message = format!("the file is too large: {bytes} bytes, limit {DOCUMENT_BYTES_MAX}");
        return Err(error_at(Code::Limit, message, Span::default()));
    }
    let mut options = yaml::Options::default();
    options.set_emit_comments(false);
    for event in Parser::new_from_str_with_options(text, options) {
        let (event, span) = event.map_err(|error| malformed(text, &error))?;
        builder.take(event, place(&span), tag_place(&span))?;
    }
    let nothing = Value::Scalar(Scalar { text: "".into(), style: Style::Plain, has_tag: false });
    let span = Span { line: 1, column: 1, end_line: 1, end_column: 1 };
    let place = Place { span, ..Place::default() };
    Ok(builder.root.unwrap_or(Node { value: nothing, place }))
}

/// Comments and anchors, which the tree does not keep.
#[derive(Debug, Default)]
pub(crate) struct Marks {
    /// Zero-based numbers of the lines that contain only a comment.
    pub(crate) comment_lines: BTreeSet<usize>,
    /// The text of the comments, without `#`.
    pub(crate) comments: Vec<String>,
    /// Whether the document defines an anchor.
    pub(crate) has_anchors: bool,
}

/// Collects the comments and anchors up to the first syntax error.
#[expect(clippy::wildcard_enum_match_arm, reason = "the other events carry no comments or anchors")]
pub(crate) fn marks(text: &str) -> Marks {
    let lines: Vec<&str> = text.lines().collect();
    let mut marks = Marks::default();
    for (event, span) in Parser::new_from_str(text).map_while(Result::ok) {
        match event {
            Event::Comment { value: declared, .. } => {
                let line = span.start.line().saturating_sub(1);
                if lines.get(line).is_some_and(|line| line.trim_start().starts_with('#')) {
                    marks.comment_lines.insert(line);
                }
                marks.comments.push(declared.trim().to_owned());
            }
            Event::Scalar { anchor_id, .. }
            | Event::SequenceStart { anchor_id, .. }
            | Event::MappingStart { anchor_id, .. } => marks.has_anchors |= anchor_id > 0,
            _ => {}
        }
    }
    marks
}

fn malformed(text: &str, error: &ScanError) -> Diagnostic {
    let span = place(&yaml::Span::empty(*error.marker())).span;
    let found = error_at(Code::Syntax, error.info(), span);
    let line = text.lines().nth(span.line.saturating_sub(1) as usize).unwrap_or("");
    if matches!(
        error.kind(),
        ErrorKind::TabNotAllowed | ErrorKind::TabInBlockIndentation | ErrorKind::TabInIndentation
    ) {
        found.with_help("indent with spaces")
    } else if line.contains("${{") {
        found.with_help("put the template in quotes: \"${{ ... }}\"")
    } else if matches!(error.kind(), ErrorKind::MappingValueNotAllowed) {
        found
            .with_help("put a string that contains a colon in quotes, or on its own line after `|`")
    } else {
        found
    }
}

fn error_at(code: Code, message: impl Into<String>, span: Span) -> Diagnostic {
    let found = Diagnostic::error(code, message);
    if span == Span::default() { found } else { found.at(span, "") }
}

fn place(span: &yaml::Span) -> Place {
    let short = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
    let (start, end) = (span.start, span.end);
    Place {
        span: Span {
            line: short(start.line()),
            column: short(start.col() + 1),
            end_line: short(end.line()),
            end_column: short(end.col() + 1),
        },
        from: start.byte_offset().unwrap_or(0),
        to: end.byte_offset().unwrap_or(0),
    }
}

/// Returns the position of a node's tag, if it has one.
fn tag_place(span: &yaml::Span) -> Place {
    place(&span.tag_span().unwrap_or(*span))
}

/// Builds the tree from events.
#[derive(Debug, Default)]
struct Builder<'t> {
    root: Option<Node<'t>>,
    documents: usize,
    open: Vec<Open<'t>>,
    anchors: HashMap<usize, Node<'t>>,
    nodes: usize,
    aliased_bytes: usize,
    keeps_merge_keys: bool,
}

/// A list or mapping that is still being read.
#[derive(Debug)]
struct Open<'t> {
    place: Place,
    anchor: usize,
    content: Content<'t>,
}

#[derive(Debug)]
enum Content<'t> {
    List(Vec<Node<'t>>),
    Map(Vec<(Key<'t>, Node<'t>)>, Option<Key<'t>>),
}

impl<'t> Builder<'t> {
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the other events add no node, and the other scalars are quoted"
    )]
    fn take(&mut self, event: Event<'t>, place: Place, at_tag: Place) -> Result<(), Diagnostic> {
        match event {
            Event::DocumentStart { .. } => {
                self.documents += 1;
                if self.documents > 1 {
                    let message = "the file contains a second YAML document";
                    return Err(error_at(Code::Syntax, message, place.span)
                        .with_help("put each workflow in its own file"));
                }
                Ok(())
            }
            Event::Scalar { value: text, style, anchor_id: anchor, tag, .. } => {
                let is_text = check_tag(tag.as_deref(), at_tag)?;
                let style = match style.kind() {
                    ScalarKind::Plain if is_text => Style::Quoted,
                    ScalarKind::Plain => Style::Plain,
                    ScalarKind::Literal => Style::Literal,
                    ScalarKind::Folded => Style::Folded,
                    _ => Style::Quoted,
                };
                let value = Value::Scalar(Scalar { text, style, has_tag: tag.is_some() });
                self.add(Node { value, place }, anchor)
            }
            Event::SequenceStart { anchor_id: anchor, tag, .. } => {
                check_tag(tag.as_deref(), at_tag)?;
                self.open(Open { place, anchor, content: Content::List(Vec::new()) })
            }
            Event::MappingStart { anchor_id: anchor, tag, .. } => {
                check_tag(tag.as_deref(), at_tag)?;
                self.open(Open { place, anchor, content: Content::Map(Vec::new(), None) })
            }
            Event::SequenceEnd { .. } | Event::MappingEnd { .. } => self.close(place),
            Event::Alias { anchor_id, .. } => self.alias(anchor_id, place),
            _ => Ok(()),
        }
    }

    fn open(&mut self, open: Open<'t>) -> Result<(), Diagnostic> {
        if self.open.len() >= DEPTH_MAX {
            let message = format!("the document is nested more than {DEPTH_MAX} levels deep");
            return Err(error_at(Code::Limit, message, open.place.span));
        }
        if let Some(Open { content: Content::Map(_, None), .. }) = self.open.last() {
            return Err(error_at(Code::Syntax, "a key must be a string", open.place.span));
        }
        self.open.push(open);
        Ok(())
    }

    fn close(&mut self, end: Place) -> Result<(), Diagnostic> {
        let Some(Open { mut place, anchor, content }) = self.open.pop() else { return Ok(()) };
        let last = match &content {
            Content::List(items) => items.last(),
            Content::Map(entries, _) => entries.last().map(|(_, node)| node),
        };
        // A block ends with its last value, but the end event is located at the next token.
        let end = if end.from == end.to { last.map_or(place, |node| node.place) } else { end };
        place.to = end.to.max(place.to);
        (place.span.end_line, place.span.end_column) = (end.span.end_line, end.span.end_column);
        let value = match content {
            Content::List(items) => Value::List(Rc::new(items)),
            Content::Map(entries, _) if self.keeps_merge_keys => Value::Map(Rc::new(entries)),
            Content::Map(entries, _) => Value::Map(Rc::new(merge(entries)?)),
        };
        self.add(Node { value, place }, anchor)
    }

    /// Inserts the node that an alias refers to.
    fn alias(&mut self, anchor: usize, place: Place) -> Result<(), Diagnostic> {
        let Some(found) = self.anchors.get(&anchor) else {
            return Err(error_at(
                Code::Syntax,
                "an alias cannot be used inside its own anchor",
                place.span,
            ));
        };
        let node = Node { value: found.value.clone(), place };
        count_alias(&node, self.open.len(), &mut self.nodes, &mut self.aliased_bytes, place.span)?;
        self.add(node, 0)
    }

    /// Adds a complete node to the enclosing list or mapping.
    fn add(&mut self, node: Node<'t>, anchor: usize) -> Result<(), Diagnostic> {
        self.nodes += 1;
        if self.nodes > NODES_MAX {
            return Err(too_many_nodes(node.place.span));
        }
        if anchor > 0 {
            self.anchors.insert(anchor, node.clone());
        }
        match self.open.last_mut().map(|open| &mut open.content) {
            None => self.root = Some(node),
            Some(Content::List(items)) => items.push(node),
            Some(Content::Map(entries, key @ Some(_))) => {
                entries.extend(key.take().zip(Some(node)))
            }
            Some(Content::Map(_, key @ None)) => {
                let Node { value: Value::Scalar(Scalar { text, style, .. }), place } = node else {
                    return Err(error_at(Code::Syntax, "a key must be a string", node.place.span));
                };
                let is_merge = text == "<<" && style == Style::Plain;
                *key = Some(Key { text, place, is_merge });
            }
        }
        Ok(())
    }
}

/// Replaces the merge key with the entries of its mapping, or of its list of mappings. The mapping's
/// own keys win, and then those of the earlier mapping. Values are not merged recursively.
fn merge<'t>(
    mut entries: Vec<(Key<'t>, Node<'t>)>,
) -> Result<Vec<(Key<'t>, Node<'t>)>, Diagnostic> {
    let Some(at) = entries.iter().position(|(key, _)| key.is_merge) else { return Ok(entries) };
    let (_, merged) = entries.remove(at);
    if let Some((second, _)) = entries.iter().find(|(key, _)| key.is_merge) {
        return Err(error_at(Code::DuplicateKey, "duplicate merge key `<<`", second.place.span)
            .with_help("merge several mappings with a list: `<<: [*first, *second]`"));
    }
    let sources = match &merged.value {
        Value::List(items) => items.as_slice(),
        Value::Map(_) | Value::Scalar(_) => std::slice::from_ref(&merged),
    };
    let mut taken: HashSet<&str> = entries.iter().map(|(key, _)| key.text.as_ref()).collect();
    let mut added = Vec::new();
    for source in sources {
        let Value::Map(fields) = &source.value else {
            let message = "the merge key `<<` needs a mapping or a list of mappings";
            return Err(error_at(Code::Syntax, message, source.place.span)
                .with_help("mark a mapping with `&name`, and merge it with `<<: *name`"));
        };
        // Duplicates within one mapping are kept, so that they are reported.
        added.extend(fields.iter().filter(|(key, _)| !taken.contains(key.text.as_ref())).cloned());
        taken.extend(fields.iter().map(|(key, _)| key.text.as_ref()));
    }
    entries.splice(at..at, added);
    Ok(entries)
}

/// Counts the size that an alias adds, and fails if a limit is exceeded.
fn count_alias(
    node: &Node<'_>,
    depth: usize,
    nodes: &mut usize,
    bytes: &mut usize,
    at: Span,
) -> Result<(), Diagnostic> {
    *nodes += 1;
    if *nodes > NODES_MAX {
        return Err(too_many_nodes(at));
    }
    match &node.value {
        Value::Scalar(scalar) => *bytes += scalar.text.len(),
        Value::List(_) | Value::Map(_) if depth >= ALIASED_DEPTH_MAX => {
            let message =
                format!("aliases expand beyond the nesting limit of {ALIASED_DEPTH_MAX} levels");
            return Err(error_at(Code::Limit, message, at));
        }
        Value::List(items) => {
            items.iter().try_for_each(|item| count_alias(item, depth + 1, nodes, bytes, at))?;
        }
        Value::Map(entries) => {
            for (key, value) in entries.iter() {
                *nodes += 1;
                *bytes += key.text.len();
                count_alias(value, depth + 1, nodes, bytes, at)?;
            }
        }
    }
    if *bytes > ALIASED_BYTES_MAX {
        let message = format!("aliases expand to more than {ALIASED_BYTES_MAX} bytes");
        return Err(error_at(Code::Limit, message, at));
    }
    Ok(())
}

fn too_many_nodes(at: Span) -> Diagnostic {
    let message = format!("the document has more than {NODES_MAX} values after expanding aliases");
    error_at(Code::Limit, message, at)
}

/// Whether a tag marks a scalar as a string. Other tags are accepted only if they have no effect.
fn check_tag(tag: Option<&Tag>, place: Place) -> Result<bool, Diagnostic> {
    let Some(tag) = tag else { return Ok(false) };
    match (tag.handle(), tag.suffix()) {
        ("tag:yaml.org,2002:", "str") | ("!" | "", "" | "!") => Ok(true),
        ("tag:yaml.org,2002:", "map" | "seq" | "int" | "float" | "bool" | "null") => Ok(false),
        (handle, suffix) => {
            let message = format!("YAML tags such as {handle}{suffix} are not supported");
            Err(error_at(Code::Syntax, message, place.span))
        }
    }
}
