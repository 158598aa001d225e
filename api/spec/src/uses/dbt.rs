//! Joins the files of the template `dbt` into one text, which users can print and save.
//!
//! The script lives outside YAML so that the linters see it. [`SHIPPED`](super::SHIPPED) is a
//! constant, so the text is built at compile time.

const INPUTS: &str = concat!(include_str!("shipped/dbt/inputs.yaml"), "run: |\n");

const SCRIPT: &str = concat!(
    "results_py() {\n  cat << 'END'\n",
    include_str!("shipped/dbt/results.py"),
    "END\n}\n\n",
    include_str!("shipped/dbt/run.sh"),
);

const INDENT: usize = 2;

pub(super) const TEXT: &str = match str::from_utf8(&BYTES) {
    Ok(text) => text,
    Err(_) => panic!("indenting keeps UTF-8 valid"),
};

const BYTES: [u8; join(&mut [])] = {
    let mut bytes = [b' '; join(&mut [])];
    join(&mut bytes);
    bytes
};

/// Returns the length of the text, and writes as much of it as fits over the spaces in `out`.
const fn join(out: &mut [u8]) -> usize {
    let end = put(INPUTS.as_bytes(), 0, out, 0);
    put(SCRIPT.as_bytes(), INDENT, out, end)
}

const fn put(text: &[u8], indent: usize, out: &mut [u8], mut end: usize) -> usize {
    let mut at = 0;
    while at < text.len() {
        if text[at] != b'\n' && (at == 0 || text[at - 1] == b'\n') {
            end += indent;
        }
        if end < out.len() {
            out[end] = text[at];
        }
        (at, end) = (at + 1, end + 1);
    }
    end
}
