//! The repository of a large site: workflows of 30 tasks with scripts of 1 KB, which all ship one
//! folder of 300 files and 2.4 MB. The words are random, so that no two files are alike.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

const TASKS: usize = 30;
const SCRIPT_BYTES: usize = 1_000;
const MODULES: usize = 300;
const MODULE_BYTES: usize = 8_000;
const WORDS: usize = 5_000;

/// A generated repository. The same calls always give the same text.
pub(crate) struct Project {
    pub(crate) folder: PathBuf,
    /// The file to which the last task of a run copies the shared folder's content.
    pub(crate) ledger: PathBuf,
    workflows: usize,
    words: Vec<String>,
    seed: u64,
}

impl Project {
    /// Writes a repository below `parent`.
    pub(crate) fn create(parent: &Path, workflows: usize) -> io::Result<Self> {
        let (folder, ledger) = (parent.join("site"), parent.join("site.ledger"));
        fs::create_dir_all(folder.join("lib"))?;
        let mut project = Self { folder, ledger, workflows, words: Vec::new(), seed: 1 };
        project.words = (0..WORDS).map(|_| project.new_word()).collect();
        for number in 0..MODULES {
            let mut text = String::new();
            while text.len() < MODULE_BYTES {
                text += &project.python_line();
            }
            fs::write(project.module(number), text)?;
        }
        for number in 0..workflows {
            fs::write(project.workflow(number), project.workflow_source())?;
        }
        Ok(project)
    }

    /// The name of a workflow.
    pub(crate) fn name(number: usize) -> String {
        format!("flow-{number:05}")
    }

    fn workflow(&self, number: usize) -> PathBuf {
        self.folder.join(format!("{}.yaml", Self::name(number)))
    }

    fn module(&self, number: usize) -> PathBuf {
        self.folder.join(format!("lib/module_{number:03}.py"))
    }

    /// The content of the shared folder, as a run writes it to the ledger.
    pub(crate) fn shared_text(&self) -> io::Result<String> {
        (0..MODULES).map(|number| fs::read_to_string(self.module(number))).collect()
    }

    /// Replaces one line of a random file in the shared folder.
    pub(crate) fn change_shared_line(&mut self) -> io::Result<()> {
        let (number, line) = (self.below(MODULES), self.python_line());
        self.replace_line(&self.module(number), "", &line)
    }

    /// Replaces one line of a script in every workflow file.
    pub(crate) fn change_every_workflow(&mut self) -> io::Result<()> {
        (0..self.workflows).try_for_each(|number| {
            let line = self.shell_line();
            self.replace_line(&self.workflow(number), "      echo", &line)
        })
    }

    fn replace_line(&mut self, path: &Path, prefix: &str, line: &str) -> io::Result<()> {
        let text = fs::read_to_string(path)?;
        let mut lines: Vec<&str> = text.split_inclusive('\n').collect();
        let places: Vec<_> = (0..lines.len()).filter(|&at| lines[at].starts_with(prefix)).collect();
        lines[places[self.below(places.len())]] = line;
        fs::write(path, lines.concat())
    }

    fn workflow_source(&mut self) -> String {
        let mut source = "files: [lib/]\ntasks:\n".to_owned();
        for task in 0..TASKS {
            let needs =
                task.checked_sub(1).map(|before| format!("step_{before}")).unwrap_or_default();
            let _ = writeln!(source, "  - id: step_{task}\n    needs: [{needs}]\n    run: |");
            let mut bytes = 0;
            while bytes < SCRIPT_BYTES {
                let line = self.shell_line();
                bytes += line.trim_start().len();
                source += &line;
            }
        }
        let _ = writeln!(source, "      cat lib/*.py > '{}'", self.ledger.display());
        source
    }

    fn shell_line(&mut self) -> String {
        let ([column, schema, table, key, file], limit) = (self.pick(), self.below(100_000));
        format!(
            "      echo \"select {column} from {schema}.{table} where {key} > {limit};\" >> {file}.sql\n"
        )
    }

    fn python_line(&mut self) -> String {
        let ([result, module, function, argument, key], value) = (self.pick(), self.below(100_000));
        format!("{result} = {module}.{function}({argument}, {key}={value})\n")
    }

    fn pick(&mut self) -> [String; 5] {
        std::array::from_fn(|_| self.below(WORDS)).map(|at| self.words[at].clone())
    }

    fn new_word(&mut self) -> String {
        const LETTERS: &[u8] = b"aabcdeeefghiiklmnoopqrsttuvwy";
        (0..4 + self.below(8)).map(|_| char::from(LETTERS[self.below(LETTERS.len())])).collect()
    }

    fn below(&mut self, bound: usize) -> usize {
        self.seed = self.seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        usize::try_from(self.seed >> 33).unwrap_or_default() % bound
    }
}
