//! Spent forms: each id counts once, until it is refunded, expires or is displaced.

use super::*;
use crate::{local::LocalStore, state::change_cluster};
use flotilla_proto::metadata::{SPENT_FORM_MS, SPENT_FORMS_MAX};
use std::time::Duration;

fn send(store: &LocalStore, n: u8, refund: bool) -> u64 {
    match store.apply(Command::SpendForm(wire::SpendForm { form_id: id(n), refund })).expect("applied") {
        Outcome::Done(done) => done.count,
        other => panic!("{other:?}"),
    }
}

fn spent(store: &LocalStore) -> Vec<u8> {
    let view = View::new(store.snapshot());
    (0..10).filter(|n| view.is_form_spent(&id(*n)).expect("readable")).collect()
}

fn assert_consistent(store: &LocalStore) {
    assert_eq!(violations(&*store.snapshot()).expect("readable"), Vec::<String>::new());
}

#[test]
fn a_form_is_spent_once_unless_it_is_refunded() {
    let store = LocalStore::new();
    assert_eq!([1, 1, 2].map(|n| send(&store, n, false)), [1, 0, 1]);
    assert_eq!([1, 1, 3].map(|n| send(&store, n, true)), [1, 0, 0]);
    assert_eq!(spent(&store), [2]);
    assert_consistent(&store);
    assert_eq!(send(&store, 1, false), 1);
}

#[test]
fn a_spent_form_expires() {
    let store = LocalStore::new();
    send(&store, 1, false);
    store.advance(Duration::from_millis(SPENT_FORM_MS - 1)).expect("time");
    assert_eq!([1, 2].map(|n| send(&store, n, false)), [0, 1]);
    store.advance(Duration::from_millis(1)).expect("time");
    assert_eq!(spent(&store), [2]);
    assert_consistent(&store);
}

#[test]
fn at_the_limit_a_new_form_displaces_the_oldest() {
    let store = LocalStore::new();
    store.corrupt(|tables| {
        change_cluster(tables, |cluster| cluster.spent_forms = SPENT_FORMS_MAX - 2).expect("written");
    });
    for n in [3, 2, 1] {
        send(&store, n, false);
        store.advance(Duration::from_secs(1)).expect("time");
    }
    assert_eq!(spent(&store), [1, 2]);
}
