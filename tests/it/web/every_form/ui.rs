//! Fills in and submits forms in the browser, and makes the checks that apply to all of them.

use super::{
    coverage::{Coverage, Survey},
    registry::Registry,
    *,
};
use flotilla_tests::browser::{Browser, Habit, Post};
use parking_lot::Mutex;
use serde::{Deserialize, de::DeserializeOwned};

const SCRIPT: &str = include_str!("forms.js");

/// The web UI of a registry in one browser tab.
pub(super) struct Ui<'a> {
    pub(super) browser: Browser,
    pub(super) coverage: Mutex<Coverage>,
    registry: &'a Registry,
}

/// The content of the tab.
#[derive(Deserialize)]
struct Shown {
    status: u16,
    text: String,
    has_alert: bool,
    /// The first text that has a copy button.
    to_copy: String,
    survey: Option<Survey>,
}

impl<'a> Ui<'a> {
    pub(super) async fn start(registry: &'a Registry) -> Self {
        Self { browser: Browser::start(Habit::Mouse).await.unwrap(), coverage: Mutex::default(), registry }
    }

    /// Opens the page with this path after `/ui/`, and returns its text.
    pub(super) async fn open(&self, path: &str) -> String {
        self.browser.open(&format!("http://{}/ui/{path}", self.registry.node().http)).await;
        self.look().await.text
    }

    /// Clicks on the first link with this text in the content of the page.
    pub(super) async fn follow(&self, text: &str) {
        self.browser.press("main a", text).await;
        self.look().await;
    }

    /// The form whose button has this text, or an accessible name that starts with it.
    pub(super) fn form(&self, button: &str) -> Form<'_> {
        Form { ui: self, button: button.to_owned(), scope: "", values: Vec::new() }
    }

    /// Records the forms of each kind of page that links lead to.
    pub(super) async fn crawl(&self) {
        let pages: Vec<Survey> = self.call("crawl", json!([])).await;
        println!("crawled {} pages", pages.len());
        pages.into_iter().for_each(|page| self.coverage.lock().add_shown(page));
    }

    /// Reads the page, and records its forms.
    async fn look(&self) -> Shown {
        let mut shown: Shown = self.call("shown", json!([])).await;
        self.coverage.lock().add_shown(shown.survey.take().unwrap());
        shown
    }

    /// Calls a function of `forms.js`.
    async fn call<T: DeserializeOwned>(&self, function: &str, arguments: Value) -> T {
        let script = format!("{SCRIPT}\nreturn {function}(...arguments)");
        serde_json::from_value(self.browser.run_with(&script, arguments).await).unwrap()
    }

    /// Sends a request of the browser again, with the same body and cookies.
    async fn assert_acts_once(&self, post: &Post) {
        let cookies = self.browser.devtools("Network.getCookies", json!({"urls": [post.url]})).await;
        let pair = |cookie: &Value| format!("{}={}", text(&cookie["name"]), text(&cookie["value"]));
        let cookie = cookies["cookies"].as_array().unwrap().iter().map(pair).collect::<Vec<_>>().join("; ");
        let fields = [OURS, ("cookie", &cookie), ("content-type", "application/x-www-form-urlencoded")];

        let before = self.registry.state().await;
        let (client, path) = (self.registry.node().client(), path_of(&post.url));
        let answer = client.send_body(Method::POST, &path, &fields, full(post.body.clone().into())).await.unwrap();
        self.registry.assert_state(&before, &format!("the second submit of {post:?}")).await;

        let page = String::from_utf8_lossy(&answer.body);
        assert!(page.contains("already sent"), "the second submit of {post:?} got {}", answer.status);
    }
}

/// A form on the open page, with the values to enter. Each way to send it checks what the user may expect of it.
#[must_use]
pub(super) struct Form<'a> {
    ui: &'a Ui<'a>,
    button: String,
    scope: &'static str,
    values: Vec<(&'static str, String)>,
}

impl Form<'_> {
    /// Looks for the button only within the elements that match a selector.
    pub(super) fn within(self, scope: &'static str) -> Self {
        Self { scope, ..self }
    }

    /// Replaces the text of a field, chooses an option, or toggles the check box with this value.
    pub(super) fn set(mut self, field: &'static str, value: &str) -> Self {
        self.values.push((field, value.to_owned()));
        self
    }

    /// Toggles a check box that has no value of its own.
    pub(super) fn tick(self, field: &'static str) -> Self {
        self.set(field, "on")
    }

    /// Sends a form that leads to a confirmation or a preview, so nothing may change yet. Returns the text of that.
    pub(super) async fn ask(self) -> String {
        let before = self.ui.registry.state().await;
        let answer = self.click().await;
        assert_eq!(answer.status, 200, "{:?}: {}", self.button, answer.text);
        self.ui.registry.assert_state(&before, &self.button).await;
        answer.text
    }

    /// Sends a form, and answers its question or its preview with this button.
    pub(super) async fn confirm(self, button: &str) {
        let ui = self.ui;
        self.ask().await;
        ui.form(button).submit().await;
    }

    /// Sends a form that makes a change. Sending it again must change nothing.
    pub(super) async fn submit(self) {
        let answer = self.click().await;
        assert_eq!(answer.status, 200, "{:?}: {}", self.button, answer.text);
        self.ui.assert_acts_once(&self.only_post().await).await;
    }

    /// Sends a form that is out of date. The answer must mention `reason`, and nothing may change.
    pub(super) async fn submit_stale(self, reason: &str) {
        let before = self.ui.registry.state().await;
        let Shown { status, text, has_alert, .. } = self.click().await;
        self.ui.registry.assert_state(&before, &format!("the stale {:?}", self.button)).await;
        let is_asked_again = status == 200 && has_alert;
        assert!(
            is_asked_again || matches!(status, 403 | 409 | 412 | 428),
            "the stale {:?} got {status}: {text}",
            self.button
        );
        assert!(text.contains(reason), "the stale {:?} does not mention {reason:?}: {text}", self.button);
    }

    /// Sends a form that shows a secret, with a double click, Reload and Back. Returns the text that it offered to copy.
    pub(super) async fn submit_for_secret(self) -> String {
        let browser = &self.ui.browser;
        browser.double_click(&self.fill().await).await;
        let answer = self.answer().await;
        assert!(answer.status == 200 && !answer.to_copy.is_empty(), "{:?}: {}", self.button, answer.text);
        let post = self.only_post().await;

        browser.reload().await;
        assert!(!self.ui.look().await.text.contains(&answer.to_copy), "Reload shows the secret again");
        browser.back().await;
        self.ui.look().await;
        let repeated = browser.posts().await;
        assert!(repeated.is_empty(), "Reload or Back has sent {repeated:?}");

        self.ui.assert_acts_once(&post).await;
        answer.to_copy
    }

    /// Sends a form that only signs in or out, which may be repeated. Returns the text of the next page.
    pub(super) async fn submit_for_session(self) -> String {
        self.click().await.text
    }

    async fn click(&self) -> Shown {
        self.ui.browser.click(&self.fill().await).await;
        self.answer().await
    }

    /// Enters the values, and returns the button.
    async fn fill(&self) -> Value {
        let Ui { browser, coverage, .. } = self.ui;
        let button: Value = self.ui.call("findButton", json!([self.button, self.scope])).await;
        for (field, value) in &self.values {
            match self.ui.call("reachField", json!([button, field, value])).await {
                Some(choice) => browser.click(&choice).await,
                None => _ = browser.devtools("Input.insertText", json!({"text": value})).await,
            }
        }

        let used = self.ui.call("prepareClick", json!([button])).await;
        coverage.lock().add_used(&used);
        // Forget the requests of earlier forms.
        browser.posts().await;
        button
    }

    async fn answer(&self) -> Shown {
        self.ui.browser.see("main:not([data-old]), dialog:not([data-old])", "").await;
        self.ui.look().await
    }

    async fn only_post(&self) -> Post {
        let mut posts = self.ui.browser.posts().await;
        assert_eq!(posts.len(), 1, "{:?} has sent {posts:?}", self.button);
        posts.remove(0)
    }
}
