//! Commands of a runbook, with the output that the page shows.

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/runbooks");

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
    let blocks = text.split("\n```").skip(1).step_by(2);
    let blocks = blocks.map(|block| block.strip_prefix("console\n").expect("all blocks of a runbook are commands"));
    let steps: Vec<Step> = blocks.flat_map(steps_of_block).collect();
    assert!(!steps.is_empty(), "{page}.md has no commands");
    steps
}

/// The commands of one block. The prompt `$` names no machine.
pub fn steps_of_block(block: &str) -> Vec<Step> {
    let mut steps: Vec<Step> = Vec::new();
    for line in block.lines() {
        let on_machine = line.split_once("# ").filter(|(machine, _)| is_machine(machine));
        match on_machine.or_else(|| Some(("", line.strip_prefix("$ ")?))) {
            Some((machine, command)) => {
                steps.push(Step { machine: machine.to_owned(), command: command.to_owned(), output: Vec::new() });
            }
            None => steps.last_mut().expect("a command comes first").output.push(line.to_owned()),
        }
    }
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

/// Words of a line, without what differs in each cluster: numbers (except 0), times, short digests, and which voter leads.
fn words(line: &str) -> Vec<&str> {
    let words = line.split_whitespace().map(|word| match word {
        "leader" | "follower" => "voter",
        "0" => "0",
        number if number.starts_with(|first: char| first.is_ascii_digit()) => "1",
        digest if digest.get(..12).is_some_and(|start| start.bytes().all(|byte| byte.is_ascii_hexdigit())) => "1",
        word => word,
    });
    words.collect()
}
