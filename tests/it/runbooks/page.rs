//! Commands of a runbook, with the output that the page shows.

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/runbooks");
/// A page must fit a screen.
const LINES_MAX: usize = 60;

/// A command of a runbook.
pub struct Step {
    /// Machine that runs the command: the prompt before it.
    pub machine: String,
    pub command: String,
    /// Lines that it prints. `...` stands for others.
    output: Vec<String>,
}

/// The commands of a page, in order.
pub fn steps(page: &str) -> Vec<Step> {
    let text = std::fs::read_to_string(format!("{FOLDER}/{page}.md")).unwrap();
    assert!(text.lines().count() <= LINES_MAX, "{page}.md has more than {LINES_MAX} lines");
    let mut steps: Vec<Step> = Vec::new();
    for block in text.split("\n```").skip(1).step_by(2) {
        let lines = block.strip_prefix("console\n").expect("all blocks of a runbook are commands");
        for line in lines.lines() {
            match line.split_once("# ") {
                Some((machine, command)) if is_machine(machine) => {
                    let (machine, command) = (machine.to_owned(), command.to_owned());
                    steps.push(Step { machine, command, output: Vec::new() });
                }
                _ => steps.last_mut().expect("a command comes first").output.push(line.to_owned()),
            }
        }
    }
    assert!(!steps.is_empty(), "{page}.md has no commands");
    steps
}

fn is_machine(prompt: &str) -> bool {
    !prompt.is_empty() && prompt.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '-')
}

impl Step {
    /// First line of the page that is missing in `printed`.
    pub fn missing(&self, printed: &str) -> Option<&str> {
        // The disk of a test machine may be fuller than that of a healthy node, but it is not full.
        let is_low = printed.contains(" % of its disk free") && !printed.contains(" 0 % of its disk free");
        let printed: Vec<_> = printed.lines().map(words).collect();
        let is_shown = |line: &str| line == "..." || printed.contains(&words(line)) || line == "healthy" && is_low;
        self.output.iter().map(String::as_str).find(|line| !is_shown(line))
    }

    /// True if the command only shows something: the reader repeats it until it prints what the page shows.
    pub fn is_question(&self) -> bool {
        let questions = ["flotillactl status", "flotillactl node list", "flotillactl gc status", "du "];
        let command = self.command.rsplit(" -- ").next().unwrap_or_default();
        questions.iter().any(|question| command.starts_with(question)) || self.command.ends_with("--dry-run")
    }
}

/// Words of a line, without what differs in each cluster: numbers (except 0) and times, and which voter leads.
fn words(line: &str) -> Vec<&str> {
    let words = line.split_whitespace().map(|word| match word {
        "leader" | "follower" => "voter",
        "0" => "0",
        number if number.starts_with(|first: char| first.is_ascii_digit()) => "1",
        word => word,
    });
    words.collect()
}
