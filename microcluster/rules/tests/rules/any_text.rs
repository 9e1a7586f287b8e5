//! Fuzz tests: the compiler accepts or rejects any input without panicking, and its stack use is bounded.

use microcluster_rules::{Budget, Environment, Pattern, Rule, Type};
use proptest::prelude::*;
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
use serde_json::json;

/// Pieces that make up rules, so that random texts get past the parser.
const PIECES: [&str; 44] = [
    "self",
    ".n",
    ".s",
    ".l",
    "[0]",
    "[?1]",
    ".?n",
    "(",
    ")",
    "[",
    "]",
    "{",
    "}",
    ",",
    ":",
    "?",
    "+",
    "-",
    "*",
    "/",
    "%",
    "!",
    "==",
    "<",
    " in ",
    "&&",
    "||",
    "7",
    "1.5",
    "9223372036854775807",
    "'a'",
    "'é\\n'",
    "b'\\xff'",
    "null",
    "true",
    "x",
    ".all(x, ",
    ".map(i, ",
    ".size()",
    ".matches('",
    "string(",
    "int(",
    "has(",
    ".split('')",
];

/// Compiles a text, and runs what it gives.
fn run(text: &str) {
    let object = Type::object([("n", Type::int()), ("s", Type::string()), ("l", Type::list(Type::any()))]);
    let environment = Environment::new().with("self", object);
    if let Ok(rule) = Rule::compile(text, &environment) {
        let value = json!({"n": i64::MIN, "s": "größe", "l": [1, null, "a", {"b": [2.5]}]});
        let _ = rule.evaluate(&[("self", &value)], &mut Budget::new(10_000));
    }
}

/// The same cases in each run.
fn check<T: std::fmt::Debug>(cases: u32, strategy: impl Strategy<Value = T>, test: impl Fn(&T)) {
    let config = Config { cases, failure_persistence: None, ..Config::default() };
    let mut runner = TestRunner::new_with_rng(config, TestRng::deterministic_rng(RngAlgorithm::ChaCha));
    let result = runner.run(&strategy, |value| {
        test(&value);
        Ok(())
    });
    result.unwrap();
}

#[test]
fn takes_any_text() {
    check(1000, ".{0,40}", |text: &String| {
        run(text);
        let _ = text.parse::<Pattern>();
    });
}

#[test]
fn takes_any_order_of_tokens() {
    check(2000, prop::collection::vec(prop::sample::select(&PIECES[..]), 0..16), |chunks| run(&chunks.concat()));
}

#[test]
fn rejects_deep_nesting_before_the_stack_ends() {
    // Half of what threads have by default, in a build that is not optimised.
    let thread = std::thread::Builder::new().stack_size(1 << 20).spawn(|| {
        for (open, close) in [
            ("(", ")"),
            ("[", "]"),
            ("{1:", "}"),
            ("!(", ")"),
            ("-(", ")"),
            ("true ? true : ", ""),
            ("[1].all(x, ", ")"),
            ("string(", ")"),
            ("1 + (", ")"),
            ("self.l[", "]"),
        ] {
            for depth in [20, 50, 61, 63, 64, 1000, 9000] {
                run(&format!("{}1{}", open.repeat(depth), close.repeat(depth)));
                run(&format!("{}true{}", open.repeat(depth), close.repeat(depth)));
            }
        }
        for chain in ["1 + ", "true && ", "self.s.", "!", "-", "1 == "] {
            for length in [50, 62, 63, 9000] {
                run(&format!("{}1", chain.repeat(length)));
            }
        }
        run(&format!("self{}", ".?n".repeat(62)));
    });
    thread.unwrap().join().unwrap();
}

#[test]
fn stops_when_the_budget_is_empty() {
    let environment = Environment::new().with("self", Type::list(Type::int()));
    let rule = Rule::compile("self.all(x, self.all(y, self.all(z, x + y + z >= 0))) || true", &environment).unwrap();
    let numbers = json!((0..1000).collect::<Vec<_>>());
    let mut budget = Budget::new(100_000);
    let error = rule.evaluate(&[("self", &numbers)], &mut budget).unwrap_err();
    assert_eq!((error, budget.left()), (microcluster_rules::EvaluationError::BudgetExceeded, 0));
}

#[test]
fn rules_of_admission_make_objects_and_ask_an_authorizer() {
    let plain = Environment::new().with("authorizer", Type::any());
    let mut environment = plain.clone().for_admission();
    for (name, text) in [("size", "quantity('1Ki')"), ("broken", "1 / [0][0]"), ("sum", "[1, 2].map(x, x + 1).sum()")] {
        environment.define(format!("variables.{name}"), text).expect("a variable");
    }
    let run = |text: &str, environment: &Environment| {
        let rule = Rule::compile(text, environment).map_err(|error| error.message)?;
        let authorize = |question: &serde_json::Value| *question == json!({"group": "apps", "verb": "get"});
        let result = rule.evaluate_authorized(&[("authorizer", &json!({}))], &mut Budget::new(1_000_000), &authorize);
        result.map_err(|error| error.to_string())
    };
    let object = "Object{a__dash__b: Object.a{n: variables.size.asInteger(), ?none: optional.none(), t: 'x'}}";
    assert_eq!(run(object, &environment), Ok(json!({"a-b": {"n": 1024, "t": "x"}})));
    assert_eq!(run("[7].map(y, variables.sum + y)", &environment), Ok(json!([12])));
    assert_eq!(run("variables.broken", &environment), Err("division by zero".into()));
    assert_eq!(run("variables.other", &environment), Err("unknown name 'variables.other'".into()));
    let questions = "['get', 'list'].map(verb, authorizer.group('apps').check(verb).allowed())";
    assert_eq!(run(questions, &environment), Ok(json!([true, false])));
    for text in [questions, "Object{}", "jsonpatch.escapeKey('/')"] {
        assert!(run(text, &plain).is_err(), "{text}");
    }

    let mut last = "sum".to_owned();
    for link in 0..2000 {
        environment.define(format!("variables.v{link}"), &format!("variables.{last} + 1")).expect("a variable");
        last = format!("v{link}");
    }
    assert_eq!(run("variables.v1999", &environment), Err("the variables nest too deeply".into()));
}

#[test]
fn a_reserved_word_after_a_dot_is_a_field() {
    let environment = Environment::new().with("self", Type::object([("namespace", Type::string())]));
    let rule = Rule::compile("has(self.namespace) && self.namespace == self.__namespace__", &environment).unwrap();
    assert_eq!(rule.evaluate(&[("self", &json!({"namespace": "a"}))], &mut Budget::new(100)), Ok(json!(true)));
}
