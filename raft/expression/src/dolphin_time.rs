//! Translates DolphinScheduler's `$[...]` to an expression over the logical date.

/// The longest text between the brackets that counts as a time. It bounds the recursion.
pub const TIME_BYTES_MAX: usize = 200;

/// The built-in parameters that depend only on the logical date, each with its expression.
pub const BUILT_IN_TIMES: [(&str, &str); 3] = [
    ("system.biz.date", "ds | add_days(-1) | date(\"yyyyMMdd\")"),
    ("system.biz.curdate", "ds_nodash"),
    ("system.datetime", "run.logical_time | date(\"yyyyMMddHHmmss\")"),
];

const NOW: &str = "run.logical_time";
const WEEKDAYS: [&str; 6] = ["tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"];
const MINUTES_PER_DAY: i64 = 24 * 60;

/// Translates the inside of `$[...]`. Returns `None` if it is not a time expression.
#[must_use]
pub fn translate(time: &str) -> Option<String> {
    match call(time) {
        Some(("timestamp", inner)) => {
            // The formatted text is read back as `yyyyMMddHHmmss`, so `yyyyMMdd000000` is midnight.
            let (moment, format) = moment(inner)?;
            let clock = format.strip_prefix("yyyyMMdd").filter(|c| c.len() == 6 && c.is_ascii())?;
            let format = format!("yyyy-MM-dd {}:{}:{}", &clock[..2], &clock[2..4], &clock[4..]);
            let moment = if clock == "HHmmss" { moment } else { formatted(&moment, &format)? };
            Some(format!("{moment} | timestamp"))
        }
        Some(("year_week", arguments)) => {
            let (format, start) = arguments_of(arguments)?;
            let year = if format.contains('-') { "yyyy-" } else { "yyyy" };
            let start = usize::try_from(start - 2).ok().and_then(|day| WEEKDAYS.get(day));
            Some(match start {
                None => format!("ds | date(\"{year}ww\")"),
                Some(day) => {
                    format!("(ds | date(\"{year}\") ~ \"%02d\" | format(ds | week({day:?})))")
                }
            })
        }
        _ => moment(time).and_then(|(moment, format)| formatted(&moment, format)),
    }
}

/// Translates `FORMAT+` or `FORMAT-`, followed by a number of days that only the run knows.
#[must_use]
pub fn with_days(head: &str, days: &str) -> Option<String> {
    let hours = if head.ends_with('-') { -24 } else { 24 };
    let format = head.strip_suffix(['+', '-'])?;
    formatted(&format!("{NOW} | add_hours({hours} * {days} | int)"), format)
}

/// Whether the format counts weeks, which Java does by the rules of the server's locale.
#[must_use]
pub fn depends_on_locale(time: &str) -> bool {
    let format = moment(time).map_or("", |(_, format)| format);
    !time.starts_with("year_week") && !time.starts_with("timestamp") && has(format, "YweEa")
}

/// Whether the result changes within a day.
#[must_use]
pub fn has_time_of_day(time: &str) -> bool {
    let time = call(time).filter(|(name, _)| *name == "timestamp").map_or(time, |(_, it)| it);
    moment(time).is_some_and(|(_, format)| has(format, "HhKkms"))
}

fn has(format: &str, letters: &str) -> bool {
    format.split('\'').step_by(2).any(|part| part.contains(|c| letters.contains(c)))
}

fn formatted(moment: &str, format: &str) -> Option<String> {
    if format.contains('%') || !format.contains(|c: char| c.is_ascii_alphabetic()) {
        return None;
    }
    crate::check_format(format).ok()?;
    Some(match (moment, format) {
        (NOW, "yyyy-MM-dd") => "ds".to_owned(),
        (NOW, "yyyyMMdd") => "ds_nodash".to_owned(),
        (_, "yyyy-MM-dd") => format!("{moment} | date"),
        _ => format!("{moment} | date({})", serde_json::Value::from(format)),
    })
}

fn call(time: &str) -> Option<(&str, &str)> {
    let (name, rest) = time.split_once('(')?;
    let is_name = name.contains('_') || name == "timestamp";
    is_name.then_some((name, rest.strip_suffix(')')?))
}

/// Splits `FORMAT` or `FORMAT,NUMBER`.
fn arguments_of(arguments: &str) -> Option<(&str, i64)> {
    let Some((format, number)) = arguments.split_once(',') else { return Some((arguments, 0)) };
    Some((format, calculate(number)?))
}

/// Returns the expression for the point in time, and the format.
fn moment(time: &str) -> Option<(String, &str)> {
    let Some((function, arguments)) = call(time) else { return offset(time) };
    let (format, count) = arguments_of(arguments)?;
    let add =
        |unit: &str| if count == 0 { String::new() } else { format!(" | add_{unit}({count})") };
    let day = match function {
        "this_day" => return Some((NOW.to_owned(), format)),
        "last_day" => return Some((format!("{NOW} | add_days(-1)"), format)),
        "add_months" => return Some((format!("{NOW}{}", add("months")), format)),
        "month_first_day" => format!("ds{} | first_day_of_month", add("months")),
        "month_last_day" => format!("ds{} | last_day_of_month", add("months")),
        "week_first_day" => format!("ds{} | first_day_of_week", add("weeks")),
        "week_last_day" => format!("ds{} | last_day_of_week", add("weeks")),
        "month_begin" => format!("ds | first_day_of_month{}", add("days")),
        "month_end" => format!("ds | last_day_of_month{}", add("days")),
        "week_begin" => format!("ds | first_day_of_week{}", add("days")),
        "week_end" => format!("ds | last_day_of_week{}", add("days")),
        _ => return None,
    };
    // These functions keep the time of day, and the filters drop it.
    let with_clock = || format!("({day} ~ {NOW} | date(\" HH:mm:ss\"))");
    Some((if has(format, "HhKkmsa") { with_clock() } else { day.clone() }, format))
}

/// Reads `FORMAT`, `FORMAT+DAYS` or `FORMAT-DAYS`. Days are counted in whole minutes, so that
/// `1/24` is an hour.
fn offset(time: &str) -> Option<(String, &str)> {
    let sign = time.rfind('+').or_else(|| time.rfind('-'));
    let Some(at) = sign.filter(|at| time[at + 1..].starts_with(|c: char| c.is_ascii_digit()))
    else {
        return Some((NOW.to_owned(), time));
    };
    let days = &time[at + 1..];
    let (whole, divisors) = days.split_at(days.find('/').unwrap_or(days.len()));
    let minutes = calculate(&format!("{MINUTES_PER_DAY}*({whole}){divisors}"))?;
    let minutes = if time[at..].starts_with('-') { -minutes } else { minutes };
    let moment = match minutes {
        0 => NOW.to_owned(),
        _ if minutes % 60 == 0 => format!("{NOW} | add_hours({})", minutes / 60),
        _ => format!("{NOW} | add_minutes({minutes})"),
    };
    Some((moment, &time[..at]))
}

/// Evaluates integer arithmetic. The caller's limit on the length bounds the recursion.
fn calculate(text: &str) -> Option<i64> {
    let text = text.replace(' ', "");
    let mut rest = text.as_str();
    let value = sum(&mut rest).filter(|_| rest.is_empty())?;
    Some(value.into())
}

fn operator(rest: &mut &str, among: [char; 2]) -> Option<char> {
    let first = rest.chars().next().filter(|first| among.contains(first))?;
    *rest = &rest[1..];
    Some(first)
}

fn sum(rest: &mut &str) -> Option<i32> {
    let mut value = product(rest)?;
    while let Some(sign) = operator(rest, ['+', '-']) {
        let apply = if sign == '+' { i32::checked_add } else { i32::checked_sub };
        value = apply(value, product(rest)?)?;
    }
    Some(value)
}

fn product(rest: &mut &str) -> Option<i32> {
    let mut value = factor(rest)?;
    while let Some(sign) = operator(rest, ['*', '/']) {
        let apply = if sign == '*' { i32::checked_mul } else { i32::checked_div };
        value = apply(value, factor(rest)?)?;
    }
    Some(value)
}

fn factor(rest: &mut &str) -> Option<i32> {
    if let Some(sign) = operator(rest, ['+', '-']) {
        return factor(rest)?.checked_mul(if sign == '-' { -1 } else { 1 });
    }
    if let Some(inner) = rest.strip_prefix('(') {
        *rest = inner;
        let value = sum(rest)?;
        *rest = rest.strip_prefix(')')?;
        return Some(value);
    }
    let (digits, after) =
        rest.split_at(rest.find(|c: char| !c.is_ascii_digit()).unwrap_or(rest.len()));
    *rest = after;
    digits.parse().ok()
}
