//! Writes OpenMetrics and JSON lines.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use exchange::chunk::Samples;
use exchange::{json_lines, text};
use flate2::Compression;
use flate2::write::GzEncoder;
use model::sample::is_stale;

use super::{Counts, Format};
use crate::transfer::{Series, TransferError, io_error};

/// Chunks in one JSON line. At 120 samples each, the line stays far below the 10 MB that VictoriaMetrics accepts.
const CHUNKS_PER_LINE: usize = 100;

const BUFFER_BYTES_TARGET: usize = 256 << 10;

enum Sink {
    Plain(Box<dyn Write>),
    Gzip(Box<GzEncoder<Box<dyn Write>>>),
}

/// A regular file gets its name only when it is complete, so a failed export leaves no file that looks whole.
pub(super) struct TextOutput {
    path: PathBuf,
    /// Where a regular file is written until then.
    partial: Option<PathBuf>,
    sink: Sink,
    format: Format,
    buffer: Vec<u8>,
    counts: Counts,
}

impl TextOutput {
    pub(super) fn create(path: &Path, format: Format) -> Result<Self, TransferError> {
        let is_stdout = path == Path::new("-");
        let is_regular = !is_stdout && !path.symlink_metadata().is_ok_and(|metadata| !metadata.is_file());
        let partial = is_regular.then(|| path.with_added_extension("partial"));
        let target = partial.as_deref().unwrap_or(path);
        let file: Box<dyn Write> =
            if is_stdout { Box::new(io::stdout()) } else { Box::new(File::create(target).map_err(io_error(target))?) };
        let is_compressed = path.extension().is_some_and(|extension| extension == "gz");
        let sink = if is_compressed { Sink::Gzip(Box::new(GzEncoder::new(file, Compression::fast()))) } else { Sink::Plain(file) };
        Ok(Self { path: path.to_owned(), partial, sink, format, buffer: Vec::new(), counts: Counts::default() })
    }

    pub(super) fn write(&mut self, series: &Series) -> Result<(), TransferError> {
        let (mut samples, mut name) = (Samples::default(), Vec::new());
        text::write_series(&mut name, series.labels.metric_name(), &series.labels);
        for chunks in series.chunks.chunks(CHUNKS_PER_LINE) {
            samples.clear();
            for chunk in chunks {
                if chunk.encoding.is_float() {
                    series.decode(chunk, &mut samples)?;
                } else {
                    self.counts.omitted_histograms += chunk.sample_count() as u64;
                }
            }
            if self.format == Format::Openmetrics {
                self.counts.omitted_stale_markers += samples.floats.extract_if(.., |sample| is_stale(sample.value)).count() as u64;
                for sample in &samples.floats {
                    self.buffer.extend_from_slice(&name);
                    text::write_value(&mut self.buffer, text::Format::OpenMetrics, *sample);
                }
            } else if !samples.is_empty() {
                json_lines::write_line(&mut self.buffer, &series.labels, &samples.floats);
            }
            self.counts.written += samples.len() as u64;
            if self.buffer.len() >= BUFFER_BYTES_TARGET {
                self.write_buffer().map_err(io_error(&self.path))?;
            }
        }
        Ok(())
    }

    pub(super) fn finish(mut self) -> Result<Counts, TransferError> {
        if self.format == Format::Openmetrics {
            self.buffer.extend_from_slice(text::EOF_LINE);
        }
        self.complete().map_err(io_error(&self.path))?;
        Ok(self.counts)
    }

    fn write_buffer(&mut self) -> io::Result<()> {
        match &mut self.sink {
            Sink::Plain(file) => file.write_all(&self.buffer)?,
            Sink::Gzip(encoder) => encoder.write_all(&self.buffer)?,
        }
        self.buffer.clear();
        Ok(())
    }

    fn complete(&mut self) -> io::Result<()> {
        self.write_buffer()?;
        match &mut self.sink {
            Sink::Plain(file) => file.flush()?,
            Sink::Gzip(encoder) => encoder.try_finish()?,
        }
        if let Some(partial) = &self.partial {
            File::open(partial)?.sync_all()?;
            fs::rename(partial, &self.path)?;
        }
        self.partial = None;
        Ok(())
    }
}

impl Drop for TextOutput {
    fn drop(&mut self) {
        if let Some(partial) = &self.partial {
            let _ = fs::remove_file(partial);
        }
    }
}
