//! Makes a module with a test of each Rust example in the guide and the READMEs.
//!
//! A doctest would need hidden lines to start a server. Only rustdoc hides those, and people read
//! these pages as plain Markdown. So the first function of an example decides how the example runs:
//!
//! | First function | The test |
//! |---|---|
//! | `async fn name(zk: &Client)` | calls it with a client of a test server |
//! | `async fn main()` | calls it, and replaces [`EXAMPLE_SERVERS`] with a test server |
//! | `fn main()` | the same, on a thread that may block |
//! | a test | is that function |
//!
//! An example in a block of the language `rust,no_run` is only compiled. The examples of the
//! tutorial are the files of one project, so it has one test for each step.
#![expect(clippy::disallowed_methods, reason = "writes the generated tests")]

use std::collections::BTreeMap;
use std::error::Error;
use std::path::Path;
use std::{env, fs};

const ROOT: &str = "../..";
const GUIDE_DIRECTORY: &str = "docs/applications";
const TUTORIAL: &str = "docs/applications/tutorial.md";
const READMES: [&str; 4] = [
    "README.md",
    "crates/zk-testkit/README.md",
    "recipes/README.md",
    "zk-client/README.md",
];
/// The string literals with which whole programs name their servers.
const EXAMPLE_SERVERS: [&str; 2] = [
    r#""127.0.0.1:2181""#,
    r#""127.0.0.1:2181,127.0.0.1:2182,127.0.0.1:2183""#,
];

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed={ROOT}/{GUIDE_DIRECTORY}");
    let mut pages = READMES.map(String::from).to_vec();
    for entry in fs::read_dir(Path::new(ROOT).join(GUIDE_DIRECTORY))? {
        let file_name = entry?.file_name();
        pages.push(format!("{GUIDE_DIRECTORY}/{}", file_name.display()));
    }
    pages.retain(|page| page.ends_with(".md"));
    pages.sort();

    let mut modules = String::new();
    for page in pages {
        println!("cargo::rerun-if-changed={ROOT}/{page}");
        let text = fs::read_to_string(Path::new(ROOT).join(&page))?;
        modules += &match page.as_str() {
            TUTORIAL => generate_tutorial_modules(&text),
            _ => generate_modules(&page, &text),
        };
    }
    fs::write(
        Path::new(&env::var("OUT_DIR")?).join("examples.rs"),
        modules,
    )?;
    Ok(())
}

/// A block of Rust code in a page.
struct Example {
    line_number: usize,
    is_only_compiled: bool,
    code: String,
}

fn find_examples(text: &str) -> Vec<Example> {
    let mut examples = Vec::new();
    let mut lines = text.lines().zip(1..);
    while let Some((line, line_number)) = lines.next() {
        let Some(attributes) = line.trim().strip_prefix("```rust") else {
            continue;
        };
        let code: String = lines
            .by_ref()
            .take_while(|(line, _)| line.trim() != "```")
            .flat_map(|(line, _)| [line, "\n"])
            .collect();
        examples.push(Example {
            line_number,
            is_only_compiled: attributes == ",no_run",
            code,
        });
    }
    examples
}

/// Returns a module for each example of a page, named after the page and the line.
fn generate_modules(page: &str, text: &str) -> String {
    let page_name = page.to_lowercase().replace(['/', '-', '.'], "_");
    let mut modules = String::new();
    for example in find_examples(text) {
        let code = &example.code;
        if code.contains("zk_testkit::container") || code.contains("zk_testkit::test(container") {
            continue; // It needs Docker, so `tests/application/check` runs it.
        }
        let body = if example.is_only_compiled {
            example.code
        } else {
            add_test(page, &example.code)
        };
        let number = example.line_number;
        modules += &format!("mod {page_name}_line_{number} {{\n{body}\n}}\n");
    }
    modules
}

/// Returns a module for each step of the tutorial, with the project as it is after that step.
fn generate_tutorial_modules(text: &str) -> String {
    let mut files = BTreeMap::new();
    let mut modules = String::new();
    for (step, number) in text.split("\n## Step ").skip(1).zip(1..) {
        for Example { code, .. } in find_examples(step) {
            let first_line = code.lines().next().unwrap_or_default();
            files.insert(first_line.trim_start_matches("// ").to_owned(), code);
        }
        if step.contains("// tests/") {
            continue; // It needs Docker, so `tests/application/tutorial` runs it.
        }

        let read_file = |path| files.get(path).expect("the first step has this file");
        let mut library = read_file("src/lib.rs").clone();
        for (path, code) in &files {
            let name = path.trim_start_matches("src/").trim_end_matches(".rs");
            let code = code.replace("crate::", "super::");
            library = library.replace(&format!("mod {name};"), &format!("mod {name} {{{code}}}"));
        }
        let main = add_test(&format!("{TUTORIAL}#{number}"), read_file("src/main.rs"));
        let body = format!("mod newsletter {{\n{library}\n}}\n{main}");
        modules += &format!("mod docs_applications_tutorial_step_{number} {{\n{body}\n}}\n");
    }
    modules
}

/// Returns the code of an example, followed by the test that runs it.
fn add_test(page: &str, code: &str) -> String {
    if code.contains("::test]") || code.contains("::test(") {
        return code.to_owned();
    }
    let first_function = code.lines().find_map(|line| {
        let signature = line.trim_start_matches("async ").strip_prefix("fn ")?;
        signature.split('(').next()
    });
    let Some(function) = first_function else {
        return format!("compile_error!(\"an example in {page} has no function\");");
    };

    // A subscriber receives the logs of all tests, which should appear only after a failure.
    // If the tests share a process, only the first one installs it.
    let mut code = code.replace("fmt().init()", "fmt().with_test_writer().try_init().ok()");
    let call = if function == "main" {
        code = code.replace("#[tokio::main]", "");
        code = code.replace("fn main()", "fn main(test_server: &str)");
        for servers in EXAMPLE_SERVERS {
            code = code.replace(servers, "test_server");
        }
        if code.contains("async fn main(") {
            "async |_, address| main(address).await".to_owned()
        } else {
            "async |_, address| tokio::task::block_in_place(|| main(address))".to_owned()
        }
    } else {
        format!("async |zk, _| {function}(zk).await")
    };
    format!("{code}#[test] fn runs() {{ crate::run_example({page:?}, {function:?}, {call}); }}")
}
