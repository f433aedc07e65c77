//! Reads the values out of one scrape of `/metrics`.

use std::collections::BTreeMap;

/// The values by their series, which is the name with its labels, as the server writes it.
pub(super) struct Scrape<'a>(BTreeMap<&'a str, f64>);

impl<'a> Scrape<'a> {
    pub(super) fn parse(text: &'a str) -> Scrape<'a> {
        let sample = |line: &'a str| {
            let (series, value) = line.rsplit_once(' ')?;
            Some((series, value.parse().ok().filter(|it: &f64| it.is_finite())?))
        };
        Scrape(text.lines().filter(|line| !line.starts_with('#')).filter_map(sample).collect())
    }

    pub(super) fn get(&self, series: &str) -> Option<f64> {
        self.0.get(series).copied()
    }

    /// The (label value, sample) of each series of the metric `name`. `label` must be the metric's first label.
    pub(super) fn by_label(&self, name: &str, label: &str) -> Vec<(&'a str, f64)> {
        let start = format!("{name}{{{label}=\"");
        let labelled =
            |(series, value): (&&'a str, &f64)| Some((series.strip_prefix(&start)?.split_once('"')?.0, *value));
        self.0.iter().filter_map(labelled).collect()
    }
}

/// Two scrapes of one server.
pub(super) struct Interval<'a> {
    pub before: Scrape<'a>,
    pub after: Scrape<'a>,
}

impl Interval<'_> {
    /// How much a counter has grown. `None` if the server lacks it, or if it has fallen.
    pub(super) fn growth(&self, series: &str) -> Option<f64> {
        // A series may be left out until it has a value.
        Some(self.after.get(series)? - self.before.get(series).unwrap_or(0.0)).filter(|it| *it >= 0.0)
    }

    /// The mean of the new values of a summary or a histogram. `labels` includes the braces.
    pub(super) fn mean(&self, name: &str, labels: &str) -> Option<f64> {
        let count = self.growth(&format!("{name}_count{labels}")).filter(|it| *it > 0.0)?;
        Some(self.growth(&format!("{name}_sum{labels}"))? / count)
    }
}
