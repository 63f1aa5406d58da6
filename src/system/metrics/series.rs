//! The values of a scrape, and their Prometheus text.

use metrics::{Key, KeyName, Label, Level, Metadata, Recorder, SharedString};
use metrics_exporter_prometheus::PrometheusBuilder;

use super::{Kind, Row};

const METADATA: Metadata<'static> = Metadata::new(module_path!(), Level::INFO, None);

/// The current value of one series of a counter or a gauge.
#[derive(Clone, Debug)]
pub struct Series {
    /// Its metric.
    pub row: Row,
    /// The values of the row's labels.
    pub labels: Vec<String>,
    /// Its value.
    pub value: f64,
}

impl Row {
    /// Returns the series with these values of the labels.
    pub fn series(self, labels: &[&str], value: f64) -> Series {
        Series { row: self, labels: labels.iter().map(|&it| it.to_owned()).collect(), value }
    }

    /// Like [`Self::series`], for a whole number. It is exact up to 2^53.
    #[expect(clippy::cast_precision_loss, reason = "Prometheus has only floating point")]
    pub fn count(self, labels: &[&str], count: u64) -> Series {
        self.series(labels, count as f64)
    }
}

/// Returns the Prometheus text of these series. Each call has its own recorder, because a recorder
/// cannot forget a series, such as that of a departed member.
pub fn render(series: impl IntoIterator<Item = Series>) -> String {
    let recorder = PrometheusBuilder::new().build_recorder();
    for Series { row, labels, value } in series {
        // The exporter takes a backslash for the start of an escape.
        let label = |(&(name, _), text): (&(&'static str, _), &String)| {
            Label::new(name, text.replace('\\', r"\\"))
        };
        let key = Key::from_parts(
            row.name,
            row.labels.iter().zip(&labels).map(label).collect::<Vec<_>>(),
        );
        let name = KeyName::from_const_str(row.name);
        let help = SharedString::const_str(row.help);
        if row.kind == Kind::Counter {
            recorder.describe_counter(name, None, help);
            #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a count")]
            recorder.register_counter(&key, &METADATA).absolute(value.round() as u64);
        } else {
            recorder.describe_gauge(name, None, help);
            recorder.register_gauge(&key, &METADATA).set(value);
        }
    }
    recorder.handle().render()
}
