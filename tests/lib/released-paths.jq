# Turns the JSON output of rustdoc into a program that names each public item. released-paths.sh runs it, and
# node/tests/released/macros.rs explains the output.

def list(items): [items] | join(", ");
def enclosed($open; $close): if . == "" then "" else $open + . + $close end;
def identifier: if IN("type", "ref", "match", "move", "use", "in", "gen") then "r#" + . else . end;
def item($crate): $crate.index[tostring] // empty;

# The names that a module exports, also through its submodules, as {parent, name, id}.
def exports($crate; $parent):
  .inner.module.items[] | item($crate) | (.inner.use // .)
  | if .is_glob then .id | item($crate) | exports($crate; $parent)
    else {$parent, name, id}, (.name as $name | .id | item($crate) | select(.inner.module) | exports($crate; "\($parent)::\($name)"))
    end;

# Rustdoc gives the path that defines a type, and it is often private. Add a case if a new program does not compile.
def foreign_path:
  if .[0] | IN("std", "core", "alloc") then
    if .[-1] | IN("Option", "String", "Vec", "Box", "Into", "Send", "Sync", "Future") then [.[-1]]
    else ["std", .[1], .[-1]] end
  elif .[0] == "http" then ["::http", .[-1]]
  elif .[-1] == "JoinHandle" then ["tokio", "task", .[-1]]
  elif .[-1] == "InterceptedService" or .[:2] == ["prost", "encoding"] then .
  elif .[0] == "tower_service" then ["tonic", "codegen", .[-1]]
  elif .[0] == "serde_core" then ["serde", .[1], .[-1]]
  elif .[0] == "futures_core" then ["futures_util", .[1], .[-1]]
  elif .[0] == "clap_builder" then ["clap", .[-1]]
  elif .[0] == "rustls_pki_types" then ["rustls", "pki_types", .[-1]]
  elif .[0] == "tonic" and (.[1] | IN("request", "response", "status")) then ["tonic", .[-1]]
  elif (.[0] | IN("tokio", "tokio_util", "tonic", "hyper", "hyper_util", "prometheus_client")) and length > 2 then [.[0], .[1], .[-1]]
  else [.[0], .[-1]] end
  | join("::");

# Source text of a type, a bound or a generic argument. In $scope, `public` maps the paths that define items to
# public paths, `parent` is the module whose names are imported, and `self` replaces `Self`.
def source($scope):
  def bounds: map(source($scope)) | join(" + ");
  def arguments:
    if .parenthesized then .parenthesized | "(\(list(.inputs[] | source($scope))))" + (" -> \(.output // empty | source($scope))" // "")
    else .angle_bracketed
      | list((.args[]? | source($scope)), (.constraints[]? | "\(.name) = \(.binding.equality | source($scope))")) | enclosed("<"; ">")
    end;
  def named:
    ($scope.crate.paths[.id | tostring].path // [.path] | $scope.public[join("::")] // foreign_path | ltrimstr($scope.parent + "::"))
    + (.args | arguments);
  def pointee: if .dyn_trait or .impl_trait then "(\(source($scope)))" else source($scope) end;
  if .generic == "Self" then $scope.self
  # The node does not depend on this crate, so the compiler has to infer the type.
  elif $scope.crate.paths[.resolved_path.id | tostring].path[0] == "hyper_rustls" then "_"
  elif .resolved_path then .resolved_path | named
  elif .trait_bound then .trait_bound | (if .modifier == "maybe" then "?" else "" end) + (.trait | named)
  elif .borrowed_ref then .borrowed_ref
    | "&" + (.lifetime // "" | enclosed(""; " ")) + (if .is_mutable then "mut " else "" end) + (.type | pointee)
  elif .tuple then "(\(list(.tuple[] | source($scope))))"
  elif .slice then "[\(.slice | source($scope))]"
  elif .array then "[\(.array.type | source($scope)); \(.array.len)]"
  elif .impl_trait then if $scope.is_result then "_" else "impl " + (.impl_trait | bounds) end
  elif .dyn_trait then "dyn " + (.dyn_trait | [(.traits[].trait | named), .lifetime // empty] | join(" + "))
  elif .function_pointer then "fn" + ({parenthesized: (.function_pointer.sig | .inputs |= map(.[1]))} | arguments)
  elif .qualified_path then .qualified_path | (.self_type | source($scope)) as $type
    # `T::Error` can become ambiguous when the bounds of an `impl` and of its method are joined, so name the trait.
    | .trait.id as $id | .trait = (first($scope.traits[]? | select(.id == $id)) // .trait)
    | if .trait.path == "" then "\($type)::\(.name)" else "<\($type) as \(.trait | named)>::\(.name)" end
  elif .type then .type | source($scope)
  else .generic // .primitive // .lifetime // .outlives // .const.expr // error("unknown kind of type: \(.)") end;

# The last argument of a macro, from a list of rustdoc's generics.
def generics($outer_scope):
  ($outer_scope + {traits: [.. | objects | .trait_bound.trait // empty | del(.args.angle_bracketed.constraints)]}) as $scope |
  def bounds: [.[]? | source($scope)] | join(" + ") | enclosed(": "; "");
  def parameter: if .kind.const then "const \(.name): \(.kind.const | source($scope))" else .name + (.kind.type.bounds | bounds) end;
  def predicate:
    (.bound_predicate // empty | (.type | source($scope)) + (.bounds | bounds)),
    (.lifetime_predicate // empty | "\(.lifetime): \(.outlives | join(" + "))");
  (map(.params[] | select(.kind.type.is_synthetic | not)) | sort_by(.kind.lifetime | not) | list(.[] | parameter) | enclosed(", for ["; "]"))
  + (list(.[].where_predicates[]? | predicate) | enclosed(" where ["; "]"));

# The client is called with its types. So is each generic function, because Rust cannot name one without them.
def needs_call($scope): .inner.function and ($scope.is_client or any(.inner.function.generics.params[]; .kind.lifetime | not));

def call($scope; $path; $outer_generics):
  .inner.function
  | (list(.generics.params[] | select(.kind.lifetime or .kind.type.is_synthetic | not) | .name) | enclosed("::<"; ">")) as $types
  | list(.sig.inputs | to_entries[] | "\([97 + .key] | implode): \(.value[1] | source($scope))") as $arguments
  | (if .header.is_async then ".await" else "" end) as $await
  | (.sig.output // {tuple: []} | source($scope + {is_result: true})) as $result
  | "call!(\($path)\($types), (\($arguments))\($await) -> \($result)\($outer_generics + [.generics] | generics($scope)));";

# The items for a list of ids, without the exceptions below the path $owner.
def promised($scope; $owner): .[]? | item($scope.crate) | select($scope.exceptions["\($scope.parent)::\($owner)::\(.name)"] | not);

# Statements for the items of an `impl` or a trait.
def members($scope; $owner; $generics):
  [.items | promised($scope; $owner)]
  | (map(select(needs_call($scope) or .inner.assoc_type | not) | .name | identifier) | sort | join(" ") | select(. != "")
      | "members!(\($scope.self): \(.)\($generics | generics($scope)));"),
    (.[] | select(.inner.assoc_type) | "call!(drop, (a: This::\(.name)) -> ()\($generics | generics($scope)));"),
    (.[] | select(needs_call($scope)) | call($scope; "<\($scope.self)>::\(.name)"; $generics));

# Statements for the item that is exported as $name.
def statements($scope; $name):
  def fields($owner):
    [.kind | objects | .tuple // (.plain // .struct).fields | promised($scope; $owner)
      | (.name | identifier) + (if $scope.is_client then ": " + (.inner.struct_field | source($scope)) else "" end)]
    | join(", ") | enclosed(" { "; " }");
  def with_parameters: $name + (list(.generics.params[].name) | enclosed("<"; ">"));
  def invoke($macro; $parts): select($parts != "") | "\($macro)!(\(with_parameters)\($parts)\([.generics] | generics($scope)));";
  def variant: "\($name)::\(.name)" as $owner | .name + (.inner.variant | fields($owner));
  .id as $id
  | (select(needs_call($scope)) | call($scope; $name; [])),
    (.inner.struct // empty | invoke("fields"; fields($name))),
    (.inner.enum // empty | invoke("variants"; [.variants | promised($scope; $name) | variant] | join(" | ") | enclosed(": "; ""))),
    (.inner.trait // empty
      | {params: [{name: "This", kind: {type: {bounds: [{generic: with_parameters}]}}}]} as $this
      | members($scope + {self: "This"}; $name; [.generics, $this])),
    ($scope.impls[] | select(.for.resolved_path.id == $id)
      | members($scope + {self: (.for | source($scope))}; $name; [.generics]));

# Indents a statement, and breaks it into lines of 120 characters.
def lines:
  reduce split(" ")[] as $word (["   "]; if (.[-1] + $word | length) < 120 then .[-1] += " " + $word else . + ["        " + $word] end) | .[];

# The path by which programs reach the root of a crate.
def public_root: if . == "flotilla_metadata" then "flotilla_node::metadata" else . end;

map(. as $crate | (.root | item($crate)) as $root | ($root.name | public_root) as $path
  | .name = ($path | split("::")[0]) | .exports = [$root | exports($crate; $path)])
| ([.[] | .paths as $paths | .exports[] | {key: ($paths[.id | tostring].path // empty | join("::")), value: "\(.parent)::\(.name)"}]
    | reverse | from_entries) as $public
| ([$exceptions | split("\n")[] | split(" ") | select(.[0] == $release) | {key: .[1], value: true}] | from_entries) as $exceptions
| "//! The public items of release \($release). Generated by `tests/lib/released-paths.sh`; do not edit.",
  ( .[] | select(.name | inside($crates)) | . as $crate
  | [.index[].inner.impl | select(. and .trait == null)] as $impls
  | .exports | map(select($exceptions["\(.parent)::\(.name)"] | not)) | group_by(.parent)[] | sort_by(.name)
  | {$crate, $impls, $public, $exceptions, parent: .[0].parent, is_client: ($crate.name == "flotilla_client")} as $scope
  | "\nfn \($scope.parent | gsub("::"; "_"))() {",
    ("use \($scope.parent)::{\(list(map(.name) | unique[] | identifier))};" | lines),
    (.[] | .name as $name | .id | item($crate) | statements($scope + {self: $name}; $name) | lines),
    "}")
