//! The programs: written ones, and random ones from a grammar.

use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

const GRAMMAR: &str = include_str!("../grammar.txt");
const WRITTEN: &str = include_str!("../written.txt");

const STEPS: usize = 60;

/// From this depth on, a rule expands to its first alternative.
const DEPTH_MAX: usize = 6;

/// The written programs and some random ones, each with a name.
pub fn programs(seeds: std::ops::Range<u64>) -> Vec<(String, Vec<String>)> {
    let count = std::env::var("PROGRAMS").map_or(seeds.end - seeds.start, |count| count.parse().unwrap());
    let first = match std::env::var("TEST_SEED").as_deref() {
        Ok("random") => rand::random::<u32>().into(),
        Ok(seed) => seed.parse().unwrap(),
        Err(_) => seeds.start,
    };
    let written =
        sections(WRITTEN).map(|(name, lines)| (name.to_owned(), lines.into_iter().map(str::to_owned).collect()));
    written.chain((first..first + count).map(|seed| (format!("TEST_SEED={seed}"), random(seed)))).collect()
}

fn random(seed: u64) -> Vec<String> {
    let (rules, mut rng): (Vec<_>, _) = (sections(GRAMMAR).collect(), StdRng::seed_from_u64(seed));
    let templates = rule(&rules, "schema").iter().chain(&["{step}"; STEPS]);
    let texts: Vec<_> = templates.map(|template| expand(template, &rules, &mut rng, 0)).collect();
    texts.iter().flat_map(|text| text.split(" && ")).map(str::to_owned).collect()
}

fn expand(mut template: &str, rules: &[(&str, Vec<&str>)], rng: &mut StdRng, depth: usize) -> String {
    let mut text = String::new();
    while let Some((before, rest)) = template.split_once('{') {
        let (name, after) = rest.split_once('}').unwrap();
        let choices = if name.contains('|') { name.split('|').collect() } else { rule(rules, name).to_vec() };
        let choice = if depth < DEPTH_MAX || name.contains('|') { choices.choose(rng).unwrap() } else { choices[0] };
        text += before;
        text += &expand(choice, rules, rng, depth + 1);
        template = after;
    }
    text + template
}

fn rule<'a>(rules: &'a [(&str, Vec<&'a str>)], name: &str) -> &'a [&'a str] {
    &rules.iter().find(|(known, _)| *known == name).unwrap_or_else(|| panic!("no rule {name}")).1
}

/// Paragraphs, each with its first line as the name. A line that starts with `#` is a comment.
fn sections(text: &str) -> impl Iterator<Item = (&str, Vec<&str>)> {
    text.split("\n\n").filter_map(|section| {
        let mut lines = section.lines().map(str::trim).filter(|line| !line.starts_with('#'));
        Some((lines.next()?.strip_suffix(':').unwrap(), lines.collect()))
    })
}
