import { Alert, Group, Loader, Text } from "@mantine/core";
import { useContext, useState, type ReactNode } from "react";
import { OutageContext } from "../api/health";

export function Loading() {
  return (
    <Group role="status" gap="xs" py="sm">
      <Loader size="xs" />
      <Text size="sm" c="dimmed">
        Loading…
      </Text>
    </Group>
  );
}

export function Empty({ children }: { children: ReactNode }) {
  return (
    <Text size="sm" c="dimmed" py="xs">
      {children}
    </Text>
  );
}

export function Failure({ error }: { error: Error | null }) {
  if (!error) return null;
  return (
    <Alert color="red" style={{ whiteSpace: "pre-wrap", overflowWrap: "anywhere" }}>
      {error.message}
    </Alert>
  );
}

interface Request<T> {
  data: T | undefined;
  error: Error | null;
  failureReason: Error | null;
  errorUpdateCount: number;
}

/**
 * Returns the last error of a request. A request without data forgets its error whenever it is repeated, and each attempt can take many
 * seconds, so the error is kept here.
 */
export function useLastError({ data, error, failureReason, errorUpdateCount }: Request<unknown>): Error | null {
  const [kept, keep] = useState<Error | null>(null);
  const last = data === undefined ? (error ?? failureReason ?? (errorUpdateCount > 0 ? kept : null)) : error;
  if (last !== kept) keep(last);
  return last;
}

function Waiting() {
  const outage = useContext(OutageContext);
  return outage ? <Empty>There is no answer yet. {outage.summary}</Empty> : <Loading />;
}

/** Shows the state of a request. If a refresh fails, the previous data stays below the error. */
export function Loaded<T>({ query, children }: { query: Request<T>; children: (data: T) => ReactNode }) {
  const error = useLastError(query);
  return (
    <>
      <Failure error={error} />
      {query.data === undefined ? !error && <Waiting /> : children(query.data)}
    </>
  );
}
