//! The audit line of every admin operation. `admin_audit.jsonl` has requests, each with the line that it leaves, or `null`.
//! `access::people::operations` checks who may send them.

use flotilla_client::admin::SOCKET;
use flotilla_proto::admin::requests::AdminRequest;
use flotilla_tests::cluster::Cluster;
use serde_json::{Value, json};
use std::{fs, path::Path};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::UnixStream,
};

/// The fields of a line that differ from run to run.
const VARYING: [&str; 5] = ["time", "uid", "log", "number", "previous"];

async fn send(socket: &Path, request: &Value) -> String {
    let body = request.to_string();
    let mut stream = UnixStream::connect(socket).await.unwrap();
    let head = format!("POST / HTTP/1.0\r\ncontent-length: {}\r\n\r\n", body.len());
    stream.write_all((head + &body).as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    response
}

#[tokio::test]
async fn each_change_leaves_its_line_and_no_read_or_dry_run_leaves_one() {
    let rows: Vec<Value> = include_str!("admin_audit.jsonl").lines().map(|row| row.parse().unwrap()).collect();
    for name in AdminRequest::NAMES {
        assert!(rows.iter().any(|row| row["request"]["ask"] == *name), "add {name} to admin_audit.jsonl");
    }

    let dir = tempfile::tempdir().unwrap();
    let [users, log] = ["users", "audit.json"].map(|name| dir.path().join(name));
    fs::write(&users, format!("admin:{}\n", bcrypt::hash("secret", 4).unwrap())).unwrap();
    let auth = json!({"htpasswd": {"realm": "tests", "path": users}, "local": {"enabled": true}});
    let access = json!({"rules": [{"repositories": ["**"], "users": ["$all"], "rights": ["push"]}]});
    let sections = format!("auth: {auth}\naccess: {access}\naudit: {}\n", json!({"enabled": true, "path": log}));
    let mut cluster = Cluster::builder().nodes(1).sections(&sections).start().await.unwrap();
    let node = &mut cluster.nodes[0];
    node.client().push_image("pay/api", "v1", "an image").await.unwrap();

    let socket = node.data.join(SOCKET);
    for row in &rows {
        let response = send(&socket, &row["request"]).await;
        assert!(!response.contains("invalid request"), "{row}: {response}");
    }
    node.stop().await.unwrap();

    let log = fs::read_to_string(log).unwrap();
    let mut lines = log.lines().map(|line| line.parse::<Value>().unwrap()).filter(|line| line["auth"] == "socket");
    let mut differences = String::new();
    for row in rows.iter().filter(|row| !row["audit"].is_null()) {
        let mut line = lines.next().unwrap_or_else(|| panic!("no line for {row}"));
        line.as_object_mut().unwrap().retain(|field, _| !VARYING.contains(&field.as_str()));
        if line != row["audit"] {
            differences += &format!("{}\n", json!({"request": row["request"], "audit": line}));
        }
    }
    assert!(differences.is_empty(), "these requests left other lines than expected:\n{differences}");
    assert_eq!(lines.next(), None);
}
