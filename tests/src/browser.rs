//! Debian's chromium without a window, controlled by WebDriver. All names under `.test` lead to this machine, and others nowhere.
//! The methods panic if the browser fails.

use crate::{
    http::{Client, full},
    ports,
    process::Process,
    wait_for,
};
use anyhow::Result;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use http::Method;
use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::{Value, json};
use std::{os::unix::process::CommandExt as _, process::Command, time::Duration};
use tempfile::TempDir;

const LIMIT: Duration = Duration::from_secs(60);
/// The key Enter.
pub const ENTER: &str = "\u{e007}";
const TAB: &str = "\u{e004}";
const CONTROL: &str = "\u{e009}";

/// The way in which a person uses the browser.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Habit {
    /// With the mouse.
    Mouse,
    /// With the mouse, and JavaScript is off.
    NoScript,
    /// By keyboard alone.
    Keyboard,
}

/// A `POST` request that the browser has sent.
#[derive(Clone, Debug)]
pub struct Post {
    /// The full URL.
    pub url: String,
    /// The body, as it was sent.
    pub body: String,
}

/// A running browser.
pub struct Browser {
    /// Decides how [`Browser::press`] and [`Browser::fill`] work.
    pub habit: Habit,
    client: Client,
    session: String,
    driver: Process,
    _dir: TempDir,
}

impl Browser {
    /// Starts it.
    pub async fn start(habit: Habit) -> Result<Self> {
        let (dir, port) = (TempDir::new()?, ports::free());
        let mut command = Command::new("chromedriver");
        command.arg(format!("--port={port}")).env("HOME", dir.path()).env("TMPDIR", dir.path()).process_group(0);
        let driver = Process::start("chromedriver", &mut command, &dir.path().join("log"))?;
        let client = Client::new([format!("127.0.0.1:{port}")]);
        wait_for("chromedriver", LIMIT, || async { client.get("/status").await.ok() }).await;
        let names = "--host-resolver-rules=MAP *.test 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1";
        let options = json!({
            "args": ["--headless", "--no-sandbox", "--disable-gpu", "--no-proxy-server", "--window-size=1280,900", names],
            "prefs": {
                "profile.managed_default_content_settings.javascript": if habit == Habit::NoScript { 2 } else { 1 },
                "credentials_enable_service": false,
            },
        });
        let logs = json!({"browser": "ALL", "performance": "ALL"});
        let wanted = json!({
            "acceptInsecureCerts": true,
            "goog:chromeOptions": options,
            "goog:loggingPrefs": logs,
            // On a busy machine, axe needs more than the default of 30 s for a long list. The client has its own limit.
            "timeouts": {"script": 60_000},
        });
        let mut browser = Self { habit, client, session: "/session".to_owned(), driver, _dir: dir };
        let session = browser.try_send("", json!({"capabilities": {"alwaysMatch": wanted}})).await?;
        browser.session = format!("/session/{}/", session["sessionId"].as_str().unwrap_or_default());
        Ok(browser)
    }

    async fn try_send(&self, command: &str, body: Value) -> Result<Value> {
        let (path, body) = (format!("{}{command}", self.session), body.to_string());
        let answer = self.client.send_body(Method::POST, &path, &[], full(body.into())).await?.expect(200)?;
        Ok(serde_json::from_slice::<Value>(&answer.body)?["value"].take())
    }

    async fn send(&self, command: &str, body: Value) -> Value {
        self.try_send(command, body).await.expect(command)
    }

    /// Opens a page and waits until it is loaded.
    pub async fn open(&self, url: &str) {
        self.send("url", json!({"url": url})).await;
    }

    /// Uses the browser's Reload button.
    pub async fn reload(&self) {
        self.send("refresh", json!({})).await;
    }

    /// Uses the browser's Back button.
    pub async fn back(&self) {
        self.send("back", json!({})).await;
    }

    /// Runs the body of a function in the page, also if JavaScript is off. Waits if it returns a promise.
    pub async fn run(&self, script: &str) -> Value {
        self.run_with(script, json!([])).await
    }

    /// Like [`Browser::run`], with a list of `arguments`. It can have elements that another script has returned.
    pub async fn run_with(&self, script: &str, arguments: Value) -> Value {
        self.send("execute/sync", json!({"script": script, "args": arguments})).await
    }

    /// Waits for a visible element with this text, and returns it.
    pub async fn see(&self, selector: &str, text: &str) -> Value {
        let script = "return document.readyState == 'complete' && [...document.querySelectorAll(arguments[0])]
            .find(element => element.checkVisibility() && element.innerText.includes(arguments[1]))";
        wait_for(&format!("{selector} with {text:?}"), LIMIT, || async {
            self.try_send("execute/sync", json!({"script": script, "args": [selector, text]}))
                .await
                .ok()
                .filter(Value::is_object)
        })
        .await
    }

    /// Uses the link, button or check box with this text.
    pub async fn press(&self, selector: &str, text: &str) {
        self.reach(selector, text, if selector.contains("checkbox") { " " } else { ENTER }).await;
    }

    /// Types into a field.
    pub async fn fill(&self, selector: &str, keys: &str) {
        self.reach(selector, "", "").await;
        self.keys(keys).await;
    }

    /// Clicks on an element, or goes there with the key Tab and presses `key`.
    async fn reach(&self, selector: &str, text: &str, key: &str) {
        let element = self.see(selector, text).await;
        if self.habit != Habit::Keyboard {
            return self.click(&element).await;
        }
        for _ in 0..100 {
            if self.run("return document.activeElement").await == element {
                return self.keys(key).await;
            }
            self.keys(TAB).await;
        }
        panic!("the key Tab does not reach {selector} with {text:?}");
    }

    /// Clicks on an element that a script has returned.
    pub async fn click(&self, element: &Value) {
        let id = element.as_object().and_then(|fields| fields.values().next()?.as_str()).unwrap_or_default();
        self.send(&format!("element/{id}/click"), json!({})).await;
    }

    /// Clicks twice on a slow network, so that the second click comes while the request of the first one is in flight.
    pub async fn double_click(&self, element: &Value) {
        let (down, up) = (json!({"type": "pointerDown", "button": 0}), json!({"type": "pointerUp", "button": 0}));
        let point = json!({"type": "pointerMove", "origin": element, "x": 0, "y": 0, "duration": 0});
        let actions = json!([point, down, up, {"type": "pause", "duration": 50}, down, up]);

        self.run_with("arguments[0].scrollIntoView({block: 'center'})", json!([element])).await;
        self.set_latency(300).await;
        self.send("actions", json!({"actions": [{"type": "pointer", "id": "mouse", "actions": actions}]})).await;
        self.set_latency(0).await;
    }

    async fn set_latency(&self, ms: u32) {
        let conditions = json!({"offline": false, "latency": ms, "downloadThroughput": -1, "uploadThroughput": -1});
        self.devtools("Network.emulateNetworkConditions", conditions).await;
    }

    /// Presses keys, one after the other.
    pub async fn keys(&self, keys: &str) {
        self.act(keys.split_inclusive(|_| true).flat_map(|key| [("keyDown", key), ("keyUp", key)])).await;
    }

    /// Presses Ctrl-V.
    pub async fn paste(&self) {
        self.act([("keyDown", CONTROL), ("keyDown", "v"), ("keyUp", "v"), ("keyUp", CONTROL)].into_iter()).await;
    }

    async fn act(&self, actions: impl Iterator<Item = (&str, &str)>) {
        let actions: Vec<_> = actions.map(|(kind, key)| json!({"type": kind, "value": key})).collect();
        self.send("actions", json!({"actions": [{"type": "key", "id": "keys", "actions": actions}]})).await;
    }

    /// Sends a command of the DevTools protocol.
    pub async fn devtools(&self, command: &str, parameters: Value) -> Value {
        self.send("goog/cdp/execute", json!({"cmd": command, "params": parameters})).await
    }

    /// Sets the width in pixels, and the scheme `light` or `dark`.
    pub async fn screen(&self, width: u32, scheme: &str) {
        let size = json!({"width": width, "height": 720, "deviceScaleFactor": 1, "mobile": false});
        self.devtools("Emulation.setDeviceMetricsOverride", size).await;
        self.devtools(
            "Emulation.setEmulatedMedia",
            json!({"features": [{"name": "prefers-color-scheme", "value": scheme}]}),
        )
        .await;
    }

    /// The visible part of the page as a PNG.
    pub async fn picture(&self) -> Vec<u8> {
        STANDARD
            .decode(self.devtools("Page.captureScreenshot", json!({})).await["data"].as_str().unwrap_or_default())
            .expect("base64")
    }

    /// Messages of the console since the last call. They include violations of a page's policy.
    pub async fn console(&self) -> Vec<String> {
        self.log("browser").await
    }

    /// Addresses of the HTTP requests since the last call.
    pub async fn requests(&self) -> Vec<String> {
        let urls = self.sent().await.filter_map(|request| Some(request["url"].as_str()?.to_owned()));
        urls.filter(|url| url.starts_with("http")).collect()
    }

    /// The `POST` requests since the last call of this method or of [`Browser::requests`].
    pub async fn posts(&self) -> Vec<Post> {
        let posts = self.sent().await.filter(|request| request["method"] == "POST");
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        posts.map(|request| Post { url: text(&request["url"]), body: text(&request["postData"]) }).collect()
    }

    async fn sent(&self) -> impl Iterator<Item = Value> {
        let events = self.log("performance").await.into_iter().flat_map(|line| serde_json::from_str::<Value>(&line));
        events.filter_map(|mut event| Some(event.pointer_mut("/message/params/request")?.take()))
    }

    async fn log(&self, kind: &str) -> Vec<String> {
        let lines = self.send("se/log", json!({"type": kind})).await;
        lines.as_array().into_iter().flatten().filter_map(|line| Some(line["message"].as_str()?.to_owned())).collect()
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        if let Some(group) = Pid::from_raw(self.driver.pid().cast_signed()) {
            // It may have ended already.
            _ = kill_process_group(group, Signal::KILL);
        }
    }
}
