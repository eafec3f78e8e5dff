//! Lists of what programs rely on: flags, keys, metrics, routes and JSON fields.

use super::*;
use flotilla_tests::{
    cluster::server,
    http::{Client, Response, digest_of},
    process::output,
};
use http::Method;
use std::collections::BTreeSet;

pub(super) type Lines = BTreeSet<String>;

/// Lines of 792525d that a41fc3e has replaced by others. Programs that were written for that one need the later form.
const REPLACED: [&str; 1] = ["json flotillactl why: .places[].manifest.tags[] string"];
/// Operations of the API that others have replaced. The changelog must say which.
const MERGED: [&str; 5] =
    ["AddHarborWebhook", "FindAffected", "GetRecentEvents", "ImportHarborRobot", "SearchActivity"];
/// Schemas that only one of those operations had.
const MERGED_SCHEMAS: [(&str, &str); 2] =
    [("schema OpAffected.", "FindAffected"), ("schema OpImportRobot.", "ImportHarborRobot")];
/// Schemas of the OpenAPI document that have another name now, besides losing the prefix `Op`.
const RENAMED_SCHEMAS: &str = "OpImageState=State OpRanking=Affected OpFindingGroup=Group OpSearchCoverage=Searched OpSite=SiteRole \
    OpRule=ReplicationRule OpItem=ReplicationItem OpWanted=Page OpHolder=ContentHolder OpHolder2=StorageHolder \
    OpRemainder=StorageRemainder OpRemainder2=PurgeRemainder OpQueue=CollectionQueue OpTrash=TrashState NewRobot=CreateRobot \
    Rotation=RotateRobot RobotName=DeleteRobot Robot=Credentials";
/// Fields that are only there at some moments.
const PASSING: [&str; 1] = ["oldest_due_ms"];

#[tokio::test]
async fn every_interface_of_each_release_is_still_there() {
    let now = of(root(), server().parent().unwrap(), FEATURE_LEVEL).await;
    for release in RELEASES {
        let text = fs::read_to_string(golden(release, "interfaces.txt")).unwrap();
        let is_there = |line: &str| now.contains(line) || new_names(line).iter().any(|line| now.contains(line));
        let is_gone = |line: &&str| !is_there(line) && !REPLACED.contains(line) && !has_upgrade_step(line);
        let gone: Vec<&str> = text.lines().filter(is_gone).collect();
        assert!(text.lines().count() > 400 && gone.is_empty(), "{release} had {gone:#?}");
    }
}

/// The line of a schema's field under the names that the schema can have now.
fn new_names(line: &str) -> Vec<String> {
    let Some((schema, field)) = line.strip_prefix("schema ").and_then(|rest| rest.split_once('.')) else {
        return Vec::new();
    };
    let renamed = RENAMED_SCHEMAS.split_whitespace().find_map(|pair| pair.strip_prefix(schema)?.strip_prefix('='));
    renamed.into_iter().chain(schema.strip_prefix("Op")).map(|name| format!("schema {name}.{field}")).collect()
}

fn has_upgrade_step(line: &str) -> bool {
    let by_name = MERGED.into_iter().find(|name| line.contains(name));
    let by_schema = MERGED_SCHEMAS.into_iter().find_map(|(schema, name)| line.starts_with(schema).then_some(name));
    let Some(name) = by_name.or(by_schema) else { return false };
    fs::read_to_string(root().join("CHANGELOG.md")).unwrap().contains(&format!("| `{name}` |"))
}

/// The interfaces of the version with this source, and with its programs in `bin`.
pub(super) async fn of(source: &Path, bin: &Path, feature_level: u32) -> Lines {
    let mut lines = Lines::new();
    for program in ["flotilla", "flotillactl"] {
        flags(bin, program, &mut lines).await;
    }
    documented(source, &mut lines);
    let folder = tempfile::tempdir().unwrap();
    let audit = folder.path().join("audit.log");
    let sections = format!("audit: {{enabled: true, path: {}}}\nevents: {{enabled: true}}\n", audit.display());
    let mut cluster = Cluster::builder().nodes(1).sections(&sections).prepare().unwrap();
    cluster.nodes[0].program = bin.join("flotilla");
    start_all(&mut cluster).await;
    let upload = fill(&cluster.client()).await;
    routes(&cluster.nodes[0], &upload, &mut lines).await;
    answers(&cluster.nodes[0], bin, &mut lines).await;
    cluster.nodes[0].stop().await.unwrap();
    let parsed = |text: String| text.lines().flat_map(serde_json::from_str).collect::<Vec<Value>>();
    for line in parsed(fs::read_to_string(audit).unwrap()) {
        fields(&format!("json audit {} by {}: ", line["event"], line["user"]), &line, &mut lines);
    }
    for line in parsed(cluster.nodes[0].log_text()).iter().filter(|line| line["target"] == "access") {
        fields("json access log: ", line, &mut lines);
    }
    if feature_level >= features::LEVEL {
        lines.extend(features::interfaces::of(&bin.join("flotilla")).await);
    }
    if feature_level >= features::level5::LEVEL {
        lines.extend(features::level5::interfaces::of(&bin.join("flotilla")).await);
    }
    if feature_level >= features::level6::LEVEL {
        lines.extend(features::level6::interfaces::of(&bin.join("flotilla")).await);
    }
    if feature_level >= features::level7::LEVEL {
        lines.extend(features::level7::interfaces::of(&bin.join("flotilla")).await);
    }
    lines
}

/// Commands and flags, from the help of a program and of all its commands.
async fn flags(bin: &Path, program: &str, lines: &mut Lines) {
    let mut commands = vec![program.to_owned()];
    while let Some(command) = commands.pop() {
        let mut help = Command::new(bin.join(program));
        let help = output(help.args(command.split(' ').skip(1)).arg("-h"), LIMIT).await.unwrap().stdout;
        let help = String::from_utf8(help).unwrap();
        let part = |title: &str| -> Vec<&str> {
            help.lines().skip_while(|line| *line != title).skip(1).take_while(|line| !line.is_empty()).collect()
        };
        // There is one list under "Commands:", or there are several, like "Commands for developers:".
        let is_heading = |line: &&str| line.starts_with("Commands") && line.ends_with(':');
        let names = help.lines().filter(is_heading).flat_map(part).filter_map(|line| line.split_whitespace().next());
        commands.extend(names.filter(|name| *name != "help").map(|name| format!("{command} {name}")));
        let options = part("Options:");
        let words = options.iter().flat_map(|line| line.split_whitespace().take_while(|word| word.starts_with('-')));
        lines.extend(words.map(|word| format!("flag {command} {}", word.split([',', '[']).next().unwrap())));
    }
}

/// Keys and metrics, from the manual. Other tests keep these pages true.
fn documented(source: &Path, lines: &mut Lines) {
    let read = |page: &str| fs::read_to_string(source.join("docs").join(page)).unwrap();
    let (config, metrics) = (read("config.md"), read("metrics.md"));
    let cells = |line: &str| line.split('|').skip(1).map(|cell| cell.trim().replace('`', "")).collect::<Vec<_>>();
    let supported = config.lines().skip_while(|line| !["## Supported keys", "## Honoured"].contains(line));
    let supported =
        supported.skip(1).take_while(|line| !line.starts_with("## ")).filter(|line| line.starts_with("| `"));
    lines.extend(supported.map(|line| format!("key {}", cells(line)[0])));
    for line in metrics.lines().filter(|line| line.starts_with("| `")) {
        let cells = cells(line);
        lines.extend(cells[0].split(", ").map(|name| format!("metric {name} {}", cells[1])));
    }
}

/// Routes that answer, with the names of their headers and the fields of their JSON.
async fn routes(node: &Node, upload: &str, lines: &mut Lines) {
    let (image, layer) = (content::digest(&content::image("one")), digest_of(&content::layer()));
    let public = "GET /v2/,GET /v2/_catalog,GET /v2/NAME/tags/list,GET /v2/NAME/manifests/v1,HEAD /v2/NAME/manifests/IMAGE,\
        GET /v2/NAME/blobs/LAYER,HEAD /v2/NAME/blobs/LAYER,GET /v2/NAME/referrers/IMAGE,POST /v2/NAME/blobs/uploads/,\
        POST /v2/other/blobs/uploads/?mount=LAYER&from=NAME,DELETE /v2/other/blobs/LAYER,GET UPLOAD,PATCH UPLOAD,DELETE UPLOAD,\
        GET /livez,GET /readyz,GET /ui/,GET /ui/NAME,GET /api/v1/repositories,GET /api/v1/repositories/team,\
        GET /api/v1/tags/NAME,GET /api/v1/untagged/NAME,GET /api/v1/deleted/NAME,GET /api/v1/images/NAME:v1,\
        GET /api/v1/images/NAME:multi,GET /api/v1/digests/LAYER,GET /api/v1/deletion/NAME?reference=IMAGE,GET /api/v1/cluster";
    let ops = "GET /livez,GET /readyz,GET /metrics,GET /debug/health";
    for (port, address, routes) in [("public", &node.http, public), ("ops", &node.ops, ops)] {
        for route in routes.split(',') {
            let (method, path) = route.split_once(' ').unwrap();
            let path = path.replace("NAME", "team/app").replace("IMAGE", &image).replace("LAYER", &layer);
            let (method, path): (Method, _) = (method.parse().unwrap(), path.replace("UPLOAD", upload));
            let answer = Client::new([address.clone()]).send(method, &path).await.unwrap();
            if answer.status.is_success() {
                response(&format!("{port} {route}"), &answer, lines);
            }
        }
    }
}

/// Adds the status of a route, the names of its headers and the fields of its JSON.
pub(super) fn response(route: &str, answer: &Response, lines: &mut Lines) {
    lines.insert(format!("route {route}: {}", answer.status.as_u16()));
    lines.extend(answer.headers.keys().map(|name| format!("route {route}: {name}")));
    fields(&format!("json {route}: "), &serde_json::from_slice(&answer.body).unwrap_or_default(), lines);
}

/// Fields of the JSON of `flotillactl`.
async fn answers(node: &Node, bin: &Path, lines: &mut Lines) {
    let digest = |name: &str| content::digest(&content::image(name));
    let asks = format!(
        "status|--hash,node list|,gc status|,gc dry-run|,gc run|,why|{},why|{},why|{},why|{},trash|team/app,verify|--hash,events|,\
         cluster upgrade|--dry-run,gc pause|moving,gc resume|,undelete|team/app:untagged,repository delete|team/app",
        digest("one"),
        digest("child"),
        digest("gone"),
        digest_of(&content::layer()),
    );
    for (command, rest) in asks.split(',').filter_map(|ask| ask.split_once('|')) {
        let mut ask = Command::new(bin.join("flotillactl"));
        ask.args(command.split(' ')).args(rest.split_whitespace()).args(["--json", "--data"]).arg(&node.data);
        let printed = output(&mut ask, LIMIT).await.unwrap().stdout;
        for value in serde_json::Deserializer::from_slice(&printed).into_iter().map_while(Result::ok) {
            fields(&format!("json flotillactl {command}: "), &value, lines);
        }
    }
}

/// Adds the path and the type of each value that is not null.
pub(super) fn fields(path: &str, value: &Value, lines: &mut Lines) {
    let kind = match value {
        Value::Null => return,
        Value::Object(map) => {
            let lasting = map.iter().filter(|(name, _)| !PASSING.contains(&name.as_str()));
            return lasting.for_each(|(name, value)| fields(&format!("{path}.{name}"), value, lines));
        }
        Value::Array(items) => {
            items.iter().for_each(|item| fields(&format!("{path}[]"), item, lines));
            "list"
        }
        Value::Bool(_) => "boolean",
        Value::Number(_) => "number",
        Value::String(_) => "string",
    };
    lines.insert(format!("{path} {kind}"));
}
