//! Every form that changes something is submitted in Chromium.
//!
//! A step enters values that differ from the defaults, and checks in the API that each of them has arrived. [`ui::Form`] sends
//! each request a second time, which must change nothing. Where a page asks for a confirmation, the step first changes its
//! subject through the API, and expects a refusal.
//!
//! The test fails if any page has a button or a field that no step uses. To cover a new form, add it to a step, or add a step
//! to the list below. If the form only appears in a certain state, the step must create that state.

mod accounts;
mod coverage;
mod images;
mod namespaces;
mod registry;
mod robots;
mod services;
mod ui;

use super::*;
use flotilla_tests::http::path_of;
use futures_util::FutureExt as _;
use registry::Registry;
use std::{panic::AssertUnwindSafe, time::Instant};
use ui::Ui;

/// Pairs each step with its name. A step does not begin until it is awaited.
macro_rules! steps {
    ($ui:expr, $registry:expr, [$($step:path),* $(,)?]) => {
        [$((stringify!($step), $step($ui, $registry).boxed_local())),*]
    };
}

#[tokio::test]
#[ignore = "needs chromium, slapd"]
async fn each_form_saves_its_fields_acts_once_and_refuses_a_stale_confirmation() {
    let registry = Registry::start().await;
    let ui = Ui::start(&registry).await;
    accounts::sign_in(&ui).await;

    let steps = steps!(
        &ui,
        &registry,
        [
            images::delete_and_restore_tags,
            images::delete_and_restore_an_image,
            images::delete_and_restore_a_repository,
            images::promote,
            images::roll_back,
            images::describe,
            namespaces::create_and_set_quota,
            namespaces::members,
            namespaces::contact,
            namespaces::visibility,
            namespaces::retention,
            namespaces::undo_retention,
            namespaces::immutable_tags,
            namespaces::trust,
            namespaces::transfer,
            namespaces::rename,
            namespaces::delete,
            robots::create_and_delete,
            robots::edit,
            robots::rotate,
            services::add_test_and_delete_a_webhook,
            services::edit_a_webhook,
            services::confirm_the_webhook_of_a_blocked_user,
            services::policy,
            services::cache,
            services::replication,
            services::garbage_collection,
            accounts::local_users,
            accounts::remove_user,
            accounts::block,
            accounts::revoke_secrets,
            accounts::logins,
            accounts::send_again_after_the_session_has_ended,
            crawl,
            accounts::sign_out_and_change_password,
        ]
    );

    // The steps are independent, so one run reports all that fail. Their panics are printed above the summary.
    let mut failures = Vec::new();
    for (name, step) in steps {
        let start = Instant::now();
        if AssertUnwindSafe(step).catch_unwind().await.is_err() {
            failures.push(format!("the step {name} failed"));
        }
        println!("{name} took {:.1?}", start.elapsed());
    }
    failures.extend(ui.coverage.lock().gaps());
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// Looks for forms on the other pages, with the content that the other steps have left.
async fn crawl(ui: &Ui<'_>, registry: &Registry) {
    let before = registry.state().await;
    ui.crawl().await;
    registry.assert_state(&before, "following links").await;
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_else(|| panic!("{value} is not a string"))
}

/// The item of a list that has this `name`.
fn named<'a>(list: &'a Value, name: &str) -> Option<&'a Value> {
    list.as_array().unwrap().iter().find(|item| item["name"] == name)
}
