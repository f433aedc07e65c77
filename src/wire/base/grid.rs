//! A test helper that compares a state machine with its *grid*: a text table of the expected outcome for each state and
//! event.

/// Compares each cell of `grid` with `outcome(state, event)`. The first line of the grid names the events; each other
/// line names a state and its outcomes. If a cell differs, the test fails and prints the right grid.
pub fn assert_grid(grid: &str, outcome: impl Fn(&str, &str) -> String) {
    let words = |line: &str| line.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
    let expected: Vec<Vec<String>> = grid.lines().map(words).collect();
    let events = &expected[0];
    let row = |state: &String| {
        let cells = events.iter().map(|event| outcome(state, event));
        std::iter::once(state.clone()).chain(cells).collect::<Vec<_>>()
    };
    let found: Vec<Vec<String>> = expected[1..].iter().map(|line| row(&line[0])).collect();
    let width = 2 + found.iter().flatten().chain(events).map(String::len).max().unwrap_or(0);
    let print = |cells: &[String]| {
        let line: String = cells.iter().map(|cell| format!("{cell:width$}")).collect();
        line.trim_end().to_owned() + "\n"
    };
    let header = [&[String::new()], &events[..]].concat();
    let printed = print(&header) + &found.iter().map(|cells| print(cells)).collect::<String>();
    assert!(found == expected[1..], "the grid is now:\n{printed}");
}

/// As [`assert_grid`], for a machine with stages. `reach` builds it in a stage, `name` tells its stage, and `handle`
/// applies an event and returns whether that had any effect.
///
/// A cell names the next stage. `=` means that nothing happens, `+` means the same stage with some effect, and `x`
/// means the stage `Over`.
pub fn assert_stages<M>(grid: &str, reach: fn(&str) -> M, name: fn(&M) -> String, handle: fn(&mut M, &str) -> bool) {
    assert_grid(grid, |stage, event| {
        let mut machine = reach(stage);
        assert_eq!(name(&machine), stage);
        let has_effect = handle(&mut machine, event);
        match name(&machine) {
            after if after == stage => if has_effect { "+" } else { "=" }.to_owned(),
            after if after == "Over" => "x".to_owned(),
            after => after,
        }
    });
}

#[test]
#[should_panic(expected = "b     =     off\n")]
fn a_cell_that_is_not_as_printed_is_told() {
    assert_grid("  push  pull\na  =  on\nb  =  on\n", |state, event| match (state, event) {
        (_, "push") => "=".to_owned(),
        ("a", _) => "on".to_owned(),
        _ => "off".to_owned(),
    });
}
