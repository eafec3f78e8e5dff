//! The document of one namespace adds nothing to the questions about another.

use super::*;

const ANN: Identity<'static> = Identity { name: Some("ann"), groups: &[], is_person: true, members: &[] };

fn add_document(rules: &mut Rules, namespace: &str, repositories: Vec<String>, users: Vec<String>) {
    let rule = wire::PolicyRule { repositories, users, rights: vec!["pull".to_owned()], ..Default::default() };
    let document = rules.prepare(namespace, wire::Policy { rules: vec![rule], ..Default::default() });
    rules.add_document(namespace.to_owned(), document);
}

#[test]
fn a_question_about_one_namespace_reads_only_its_document() {
    let mut rules = Rules::default();
    for namespace in ["pay", "web"] {
        add_document(&mut rules, namespace, vec![format!("{namespace}/**")], vec!["ann".to_owned()]);
    }

    let given = |pattern| Vec::from_iter(rules.given(ANN, Right::Pull, pattern).into_iter().map(|(given, _)| given));
    assert_eq!(given("pay/api-*"), ["pay/**"]);
    assert_eq!(given("*/api"), ["pay/**", "web/**"]);
    assert_eq!(given("**"), ["pay/**", "web/**"]);
}

#[test]
fn the_users_of_a_rule_do_not_multiply_its_repositories() {
    let mut rules = Rules::default();
    let repositories = (0..100).map(|number| format!("pay/{number}")).collect();
    let users = (0..100).map(|number| format!("{{u{number}}}")).collect();
    add_document(&mut rules, "pay", repositories, users);
    assert_eq!(rules.given(ANN, Right::Pull, "pay/**").len(), 100);

    add_document(&mut rules, "web", vec!["web/{u}".to_owned()], ["{u}", "{u}", "a{u}"].map(str::to_owned).into());
    assert_eq!(rules.given(ANN, Right::Pull, "web/**").len(), 2, "web/ann and web/nn");
}

#[test]
fn a_token_has_only_the_groups_of_the_documents_that_it_reaches() {
    let mut rules = Rules::default();
    add_document(&mut rules, "pay", vec!["pay/docs".to_owned()], vec!["@ldap:{any}".to_owned()]);
    add_document(&mut rules, "web", vec!["web/**".to_owned()], vec!["@ldap:web".to_owned()]);

    let needs = |resource: Resource| {
        let access = [resource];
        ["ldap:web", "ldap:canteen"].map(|group| rules.document_names_group(group, &TokenReach::of(&access)))
    };
    let pull = |repository: &str| Resource::repository(&repository.parse().unwrap(), &["pull"]);
    assert_eq!(needs(pull("web/app")), [true, false]);
    assert_eq!(needs(pull("base")), [false, false]);
    assert_eq!(needs(pull("pay/docs")), [true, true]);
    assert_eq!(needs(Resource::catalog()), [true, true]);
}
