//! The interfaces that write samples.

use crate::Database;
use base::scope::Scope;
use db_client::Workspace;
use db_client::import_summary::Summary;
use db_client::scrape::{
    CompiledJob, RateUse, RecordedScrape, ReportSeries, SampleSelection, ScrapeBatch, ScrapeLimit, ScrapeWriter, TargetWriter,
};
use db_client::write::{RuleSample, SampleWriter, Series, WriteFailure, WriteFailureKind};
use futures::future::BoxFuture;
use ingest::scrape::{Batch, BodyError, JobRules, TargetSeries, write_batches, write_up};
use ingest::write::{Source, WriteError};
use ingest::{IngestHandle, import};
use promql::RawSeries;
use relabel::RulesError;
use scrape_config::LabelSet;
use scrape_config::job::Job;
use scrape_config::result::{Attempt, FamilyMetadata};
use std::any::Any;
use std::sync::Arc;
use std::time::Duration;
use storage::read::frames::{FrameReader, put_samples};
use tsdb::error::Unreadable;

impl SampleWriter for Database {
    fn write<'a>(&'a self, workspace: &'a Arc<Workspace>, samples: Arc<[RuleSample]>) -> BoxFuture<'a, Result<(), WriteFailure>> {
        Box::pin(async move {
            ingest::write(&self.ingest, workspace, &Scope::default(), Source::Rules(samples)).await.result.map(drop).map_err(failure)
        })
    }

    fn import<'a>(&'a self, workspace: &'a Arc<Workspace>, series: Vec<Series>) -> BoxFuture<'a, Result<Summary, WriteFailure>> {
        Box::pin(async move {
            import(&self.ingest, workspace, &Scope::default(), import::Source::Internal(series)).await.map_err(|error| {
                let kind = if error.is_retriable() { WriteFailureKind::Unavailable(Duration::ZERO) } else { WriteFailureKind::Invalid };
                WriteFailure { kind, message: error.to_string() }
            })
        })
    }
}

fn failure(error: WriteError) -> WriteFailure {
    let kind = match error {
        WriteError::RateLimited { retry_after, .. } => WriteFailureKind::RateLimited(retry_after),
        WriteError::NoRoom { retry_after } | WriteError::NoFreeMemory { retry_after, .. } | WriteError::Unavailable { retry_after, .. } => {
            WriteFailureKind::Unavailable(retry_after)
        }
        WriteError::Rejected { .. } => WriteFailureKind::Rejected,
        WriteError::Decode(_) | WriteError::Otlp(_) | WriteError::Forbidden { .. } => WriteFailureKind::Invalid,
    };
    WriteFailure { kind, message: error.to_string() }
}

/// A value of [`ingest::scrape`] together with the layer that works on it.
#[derive(Debug)]
struct WithIngest<T> {
    ingest: Arc<IngestHandle>,
    value: T,
}

impl<T> WithIngest<T> {
    fn boxed<U>(&self, value: U) -> Box<WithIngest<U>> {
        Box::new(WithIngest { ingest: Arc::clone(&self.ingest), value })
    }
}

impl ScrapeWriter for Database {
    fn compile(&self, job: &Job) -> Result<Arc<dyn CompiledJob>, RulesError> {
        Ok(Arc::new(WithIngest { ingest: Arc::clone(&self.ingest), value: Arc::new(JobRules::new(job)?) }))
    }

    fn decode(&self, bytes: &[u8], selection: SampleSelection) -> Result<Box<dyn ScrapeBatch>, Unreadable> {
        Ok(Box::new(WithIngest { ingest: Arc::clone(&self.ingest), value: Arc::new(Batch::decode(bytes, selection)?) }))
    }

    fn encode_series(&self, series: &[RawSeries]) -> Vec<u8> {
        let mut bytes = Vec::new();
        series.iter().for_each(|one| put_samples(&mut bytes, one));
        bytes
    }

    fn decode_series(&self, bytes: &[u8]) -> Option<Vec<RawSeries>> {
        let mut reader = FrameReader::new(bytes);
        std::iter::from_fn(|| (!reader.is_done()).then(|| reader.samples().ok())).collect()
    }
}

impl CompiledJob for WithIngest<Arc<JobRules>> {
    fn start_target(&self, labels: &LabelSet) -> Box<dyn TargetWriter> {
        self.boxed(TargetSeries::new(Arc::clone(&self.value), labels).charged_to(&self.ingest))
    }
}

impl TargetWriter for WithIngest<TargetSeries> {
    fn set_job(&mut self, job: Arc<dyn CompiledJob>) {
        let job = (&*job as &dyn Any).downcast_ref::<WithIngest<Arc<JobRules>>>().expect("the job was compiled by this database");
        self.value.set_rules(Arc::clone(&job.value));
    }

    fn record<'a>(&'a mut self, workspace: &'a Arc<Workspace>, attempt: Attempt, may_quote: bool) -> BoxFuture<'a, RecordedScrape> {
        Box::pin(async move {
            let (batch, error) = self.value.record(&self.ingest, workspace, attempt).await;
            let exceeded = error.as_ref().and_then(exceeded_limit);
            let body_error = error.map(|error| if may_quote { error.to_string() } else { error.without_body() });
            RecordedScrape { batch: self.boxed(batch), body_error, exceeded }
        })
    }

    fn metadata(&self) -> Arc<[FamilyMetadata]> {
        self.value.metadata()
    }

    fn end(self: Box<Self>, slot_ms: i64) -> Box<dyn ScrapeBatch> {
        Box::new(WithIngest { ingest: self.ingest, value: self.value.end(slot_ms) })
    }
}

fn exceeded_limit(error: &BodyError) -> Option<ScrapeLimit> {
    match error {
        BodyError::SampleLimit => Some(ScrapeLimit::Samples),
        BodyError::LabelLimit { .. } => Some(ScrapeLimit::Labels),
        BodyError::BucketLimit => Some(ScrapeLimit::Buckets),
        BodyError::Line { error, .. } => exceeded_limit(error),
        _ => None,
    }
}

impl ScrapeBatch for WithIngest<Arc<Batch>> {
    fn bytes(&self) -> usize {
        self.value.bytes()
    }

    fn samples(&self) -> u64 {
        self.value.samples()
    }

    fn report_series(&self) -> Option<ReportSeries> {
        self.value.report_series()
    }

    fn encode(&self) -> Vec<u8> {
        self.value.encode()
    }

    fn decoded(&self) -> Vec<RuleSample> {
        self.value.decoded()
    }

    fn lacks_up(&self) -> bool {
        self.value.lacks_up()
    }

    fn write_up<'a>(&'a self, workspace: &'a Arc<Workspace>) -> BoxFuture<'a, bool> {
        Box::pin(write_up(&self.ingest, workspace, &self.value))
    }

    fn is_begun(&self) -> bool {
        self.value.is_begun()
    }

    fn write<'a>(
        &'a self,
        workspace: &'a Arc<Workspace>,
        later: &'a [&'a dyn ScrapeBatch],
        rate_use: RateUse,
    ) -> BoxFuture<'a, Result<(), WriteFailure>> {
        let later = later.iter().map(|batch| (*batch as &dyn Any).downcast_ref::<Self>().expect("the batch was made by this database"));
        let batches = Batch::joined(std::iter::once(self).chain(later).map(|batch| &batch.value));
        Box::pin(async move { write_batches(&self.ingest, workspace, &batches, rate_use).await.map(drop).map_err(failure) })
    }
}
