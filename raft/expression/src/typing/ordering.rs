//! The filters that order or group items by a key: `sort`, `dictsort`, `min`, `max`, `unique` and
//! `groupby`.
//!
//! If no key looks typed, the engine's filter runs unchanged. Otherwise it runs on rows that hold
//! the converted keys and the position of their item, so the items themselves stay as they are.

use std::collections::BTreeMap;
use std::sync::Arc;

use minijinja::value::{Enumerator, Kwargs, Object, ObjectRepr, Tuple, Value as Item, ValueKind};
use minijinja::{Error, State};

use super::doubt::Doubt;
use super::invalid;
use super::reading::{self, converted, is_scalar, is_sequence, loose, scalar, shown};
use crate::sandbox;

/// The keyword argument that states the type of the keys.
const TYPE: &str = "type";

/// Keys that nest more lists than this are compared as they are.
const KEY_DEPTH_MAX: usize = 4;

/// More nanoseconds than any time is before 1970.
const BEFORE_ALL_TIMES: i128 = 10_i128.pow(21);

type Keywords = BTreeMap<String, Item>;

/// Separates the positional arguments of a call from its keyword arguments.
pub(crate) fn split(arguments: &[Item]) -> (&[Item], Keywords) {
    match arguments.split_last() {
        Some((last, positional)) if last.is_kwargs() => {
            let pairs = last.as_object().and_then(|it| it.try_iter_pairs()).into_iter().flatten();
            (positional, pairs.map(|(name, value)| (name.to_string(), value)).collect())
        }
        Some(_) | None => (arguments, Keywords::new()),
    }
}

fn joined(positional: &[Item], keywords: Keywords) -> Vec<Item> {
    let keywords = (!keywords.is_empty()).then(|| keywords.into_iter().collect::<Kwargs>().into());
    positional.iter().cloned().chain(keywords).collect()
}

/// Follows a path such as `address.city`, as the engine's `attribute` does.
pub(crate) fn field(item: Item, path: Option<&str>) -> Item {
    path.into_iter().flat_map(|path| path.split('.')).fold(item, |item, step| {
        let found =
            step.parse().map_or_else(|_| item.get_attr(step), |at| item.get_item_by_index(at));
        found.unwrap_or_default()
    })
}

#[expect(clippy::needless_pass_by_value, reason = "the signature of a wrapper")]
pub(super) fn apply(state: &mut State<'_, '_>, name: &str, all: Vec<Item>) -> Result<Item, Error> {
    let (positional, mut keywords) = split(&all);
    let wanted = keywords.remove(TYPE);
    let as_number = match wanted.as_ref().map(Item::as_str) {
        Some(Some("text")) => return state.apply_filter(name, &joined(positional, keywords)),
        Some(Some("number")) => true,
        Some(_) => return Err(invalid(format!("{name}: `{TYPE}` must be \"number\" or \"text\""))),
        None => false,
    };
    let original = joined(positional, keywords.clone());
    positional.iter().take(1).try_for_each(|input| reading::refuse_list(state, input))?;
    let Some(Keyed { items, paths }) = Keyed::of(name, positional, &mut keywords) else {
        return state.apply_filter(name, &original);
    };
    sandbox::visit(state, paths.len().saturating_mul(items.len()))?;
    let default = if name == "groupby" { keywords.remove("default") } else { None };
    let key = |item: &Item, path: &Option<String>| {
        let key = field(item.clone(), path.as_deref());
        default.clone().filter(|_| key.is_undefined()).unwrap_or(key)
    };
    let is_ordering = !matches!(name, "unique" | "groupby");
    let mut reader = Reader { state, as_number, is_ordering, is_changed: false, doubt: None };
    let columns = paths.iter().map(|path| items.iter().map(|item| key(item, path)).collect());
    let columns = columns.map(|keys| reader.column(keys, 0)).collect::<Result<Vec<_>, _>>()?;
    let Reader { is_changed: true, doubt, .. } = reader else {
        return state.apply_filter(name, &original);
    };
    let mut run = |pick: fn(&Column) -> &[Item]| {
        positions(state, name, &columns.iter().map(pick).collect::<Vec<_>>(), keywords.clone())
    };
    let mut groups = run(|column| &column.typed)?;
    if let Some(example) = doubt
        && let as_text = run(|column| &column.certain)?
        && as_text != groups
    {
        let error = invalid(format!(
            "{name}: values such as {} give another result as text than as numbers or booleans; \
             add `{TYPE}=\"number\"` or `{TYPE}=\"text\"` to its arguments",
            shown(&example)
        ));
        let doubt = if is_ordering { Doubt::Order } else { Doubt::Type };
        doubt.settle(state, error)?;
        groups = as_text;
    }
    Ok(arranged(name, &items, &groups, |item| key(item, &paths[0])))
}

/// Converts the keys of one column, given by its position.
type ReadKeys<'r> = &'r dyn Fn(&mut State<'_, '_>, usize, Vec<Item>) -> Result<Vec<Item>, Error>;

/// Runs the engine's filter on the keys as `read` gives them.
pub(crate) fn with_keys(
    state: &mut State<'_, '_>,
    name: &str,
    all: &[Item],
    read: ReadKeys<'_>,
) -> Result<Item, Error> {
    let (positional, mut keywords) = split(all);
    let Some(Keyed { items, paths }) = Keyed::of(name, positional, &mut keywords) else {
        return state.apply_filter(name, all);
    };
    sandbox::visit(state, paths.len().saturating_mul(items.len()))?;
    let default = keywords.remove("default");
    let key = |item: &Item, path: &Option<String>| {
        let key = field(item.clone(), path.as_deref());
        default.clone().filter(|_| key.is_undefined()).unwrap_or(key)
    };
    let mut columns = Vec::new();
    for (at, path) in paths.iter().enumerate() {
        columns.push(read(state, at, items.iter().map(|item| key(item, path)).collect())?);
    }
    let columns: Vec<&[Item]> = columns.iter().map(Vec::as_slice).collect();
    let groups = positions(state, name, &columns, keywords)?;
    Ok(arranged(name, &items, &groups, |item| key(item, &paths[0])))
}

/// Builds the result of a filter from the positions of its items.
fn arranged(
    name: &str,
    items: &[Item],
    groups: &[Vec<usize>],
    key: impl Fn(&Item) -> Item,
) -> Item {
    let item = |at: &usize| items[*at].clone();
    let group = |members: &Vec<usize>| {
        let grouper = key(&items[members[0]]);
        Item::from_object(Group { grouper, list: members.iter().map(item).collect() })
    };
    match name {
        "groupby" => groups.iter().map(group).collect(),
        "min" | "max" => groups.iter().flatten().map(item).next().unwrap_or_default(),
        _ => groups.iter().flatten().map(item).collect(),
    }
}

/// The items of a call, and the path of each key. A key without a path is the item itself.
struct Keyed {
    items: Vec<Item>,
    paths: Vec<Option<String>>,
}

impl Keyed {
    /// Takes the keywords that select the keys. Returns `None` for a call without typed keys.
    fn of(name: &str, positional: &[Item], keywords: &mut Keywords) -> Option<Self> {
        let (input, attribute) = match positional {
            [input] => (input, keywords.remove("attribute")),
            [input, attribute] if name == "groupby" => (input, Some(attribute.clone())),
            _ => return None,
        };
        let is_map = input.kind() == ValueKind::Map;
        if name == "dictsort" {
            let pairs = input.as_object().filter(|_| is_map && attribute.is_none())?;
            let items = pairs.try_iter_pairs()?.map(|pair| Tuple::from(<[Item; 2]>::from(pair)));
            let by_value = keywords.remove("by").is_some_and(|by| by.as_str() == Some("value"));
            let path = Some(usize::from(by_value).to_string());
            return Some(Self { items: items.map(Item::from).collect(), paths: vec![path] });
        }
        let paths = match attribute.as_ref().filter(|it| !it.is_none()).map(Item::as_str) {
            Some(Some(paths)) if name == "sort" => {
                let paths = paths.split(',').map(str::trim).filter(|path| !path.is_empty());
                paths.map(|path| Some(path.to_owned())).collect()
            }
            Some(Some(path)) => vec![Some(path.to_owned())],
            None if name != "groupby" => vec![None],
            Some(None) | None => return None,
        };
        let items = input.try_iter().ok().filter(|_| is_map || is_sequence(input))?;
        Some(Self { items: items.collect(), paths })
    }
}

/// One key of every item.
struct Column {
    /// With the conversions that something shows to be meant.
    certain: Vec<Item>,
    /// With all conversions.
    typed: Vec<Item>,
}

struct Reader<'a, 't, 'e> {
    state: &'a mut State<'t, 'e>,
    as_number: bool,
    /// Otherwise only equality matters.
    is_ordering: bool,
    is_changed: bool,
    /// A key whose conversion nothing shows to be meant.
    doubt: Option<Item>,
}

impl Reader<'_, '_, '_> {
    fn column(&mut self, keys: Vec<Item>, level: usize) -> Result<Column, Error> {
        let same = |keys: Vec<Item>| Column { certain: keys.clone(), typed: keys };
        let width = keys.first().and_then(Item::len).unwrap_or(0);
        let is_row = |key: &Item| is_sequence(key) && key.len() == Some(width);
        if width > 0 && level < KEY_DEPTH_MAX && keys.iter().all(is_row) {
            return self.rows(&keys, width, level);
        }
        if keys.iter().filter_map(loose).any(reading::has_time_of_day) {
            self.is_changed = true;
            let instants = self.instants(&keys);
            return instants
                .or_else(|error| Doubt::Time.settle(self.state, error).map(|()| keys))
                .map(same);
        }
        let date = keys.iter().find(|key| loose(key).is_some_and(reading::has_year_last));
        if let Some(date) = date.filter(|_| self.is_ordering && keys.len() > 1) {
            let error = invalid(format!(
                "dates such as {} do not sort by time; write them as 2026-02-28, or add \
                 `{TYPE}=\"text\"` to the arguments",
                shown(date)
            ));
            Doubt::Order.settle(self.state, error)?;
        }
        let is_readable = |key: &&Item| key.as_str().and_then(scalar).is_some();
        let is_word =
            |key: &&Item| key.as_str().is_some_and(|it| !it.is_empty() && !is_readable(key));
        let word = keys.iter().find(is_word);
        if let Some(word) = word.filter(|_| self.as_number) {
            return Err(invalid(format!("{} is not a number", shown(word))));
        }
        // An empty string is a missing value. Like none, it comes before the numbers.
        let read = |key: &Item| if key.as_str() == Some("") { ().into() } else { converted(key) };
        let typed = || keys.iter().map(read).collect::<Vec<_>>();
        let mut readable = keys.iter().filter(is_readable).peekable();
        if readable.peek().is_some() && (self.as_number || keys.iter().any(is_scalar)) {
            self.is_changed = true;
            return Ok(same(typed()));
        }
        // A word among the keys shows that they are text.
        match readable.find(|key| !key.is_safe()).filter(|_| word.is_none()) {
            Some(example) => {
                (self.is_changed, self.doubt) = (true, Some(example.clone()));
                Ok(Column { typed: typed(), certain: keys })
            }
            None => Ok(same(keys)),
        }
    }

    /// Reads keys that are lists of one length, position by position.
    fn rows(&mut self, keys: &[Item], width: usize, level: usize) -> Result<Column, Error> {
        sandbox::visit(self.state, width.saturating_mul(keys.len()))?;
        let mut columns = Vec::new();
        for at in 0..width {
            let parts = keys.iter().map(|key| key.get_item_by_index(at).unwrap_or_default());
            columns.push(self.column(parts.collect(), level + 1)?);
        }
        let join = |pick: fn(&Column) -> &[Item]| {
            let row = |at: usize| columns.iter().map(|it| pick(it)[at].clone()).collect::<Item>();
            (0..keys.len()).map(row).collect()
        };
        Ok(Column { certain: join(|it| &it.certain), typed: join(|it| &it.typed) })
    }

    /// Spells every instant with the same number of digits, so that text order is time order.
    fn instants(&self, keys: &[Item]) -> Result<Vec<Item>, Error> {
        let zone = reading::zone(self.state, keys.iter().filter_map(Item::as_str));
        let read = |key: &Item| {
            let Some(text) = key.as_str().filter(|text| reading::looks_like_time(text)) else {
                return Ok(key.clone());
            };
            let instant =
                reading::instant(text, &zone).ok_or_else(|| reading::invalid_time(key))?;
            Ok(Item::from(format!("{:022}", instant.as_nanos() + BEFORE_ALL_TIMES)))
        };
        keys.iter().map(read).collect()
    }
}

/// Runs the engine's filter on the keys. Returns the positions of the items in its result, by group.
fn positions(
    state: &mut State<'_, '_>,
    name: &str,
    columns: &[&[Item]],
    mut keywords: Keywords,
) -> Result<Vec<Vec<usize>>, Error> {
    let row = |at: usize| columns.iter().map(|keys| keys[at].clone()).chain([at.into()]).collect();
    let rows: Vec<Item> = (0..columns.first().map_or(0, |keys| keys.len())).map(row).collect();
    let paths: Vec<String> = (0..columns.len()).map(|at| at.to_string()).collect();
    keywords.insert("attribute".to_owned(), paths.join(",").into());
    let filter = if name == "dictsort" { "sort" } else { name };
    let result = state.apply_filter(filter, &joined(&[rows.into()], keywords))?;
    let position = |row: Item| row.get_item_by_index(columns.len()).ok()?.as_usize();
    let all = |rows: Item| Ok(rows.try_iter()?.filter_map(position).collect());
    match name {
        "groupby" => result.try_iter()?.map(|group| all(group.get_attr("list")?)).collect(),
        "min" | "max" => Ok(vec![position(result).into_iter().collect()]),
        _ => Ok(vec![all(result)?]),
    }
}

/// A pair from `groupby`, whose items also have names.
#[derive(Debug)]
struct Group {
    grouper: Item,
    list: Item,
}

impl Object for Group {
    fn repr(self: &Arc<Self>) -> ObjectRepr {
        ObjectRepr::Seq
    }

    fn get_value(self: &Arc<Self>, key: &Item) -> Option<Item> {
        match (key.as_str(), key.as_usize()) {
            (Some("grouper"), _) | (_, Some(0)) => Some(self.grouper.clone()),
            (Some("list"), _) | (_, Some(1)) => Some(self.list.clone()),
            _ => None,
        }
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        Enumerator::Seq(2)
    }
}
