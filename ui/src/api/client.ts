import { browserNowMs, observeServerTime } from "../lib/clock";
import { getAuthorization, markRefused } from "./credentials";

export { getAuthorization };

/** The address of the HTTP API with a trailing slash. It includes the path prefix of a proxy. */
export const apiRoot = new URL("../", location.href).href;

export class ApiError extends Error {
  constructor(
    message: string,
    readonly status: number,
    /** Whether a repetition may succeed, as after an election. */
    readonly isTemporary = false,
  ) {
    super(message);
  }
}

/** Whether a conditional change was refused, because the resource has changed since it was read. */
export const isConflict = (error: unknown) => error instanceof ApiError && error.status === 412;

export type Params = Record<string, string | string[] | number | undefined>;

export interface Options {
  method?: string;
  params?: Params;
  form?: Params;
  json?: unknown;
  yaml?: string;
  file?: Blob;
  headers?: Record<string, string>;
  signal?: AbortSignal;
  authorization?: string;
}

const encode = (params: Params) =>
  new URLSearchParams(
    Object.entries(params).flatMap(([name, value]) =>
      value === undefined || value === "" ? [] : [value].flat().map((one) => [name, String(one)]),
    ),
  );

/** A template tag that escapes its values as path segments. */
export const path = (parts: TemplateStringsArray, ...values: (string | number)[]) =>
  String.raw(parts, ...values.map((value) => encodeURIComponent(value)));

/** Prometheus, AMP and Alertmanager each have their own form of errors. */
function errorMessage(text: string): string {
  try {
    const body = JSON.parse(text) as string | { error?: string; message?: string; Message?: string };
    return typeof body === "string" ? body : (body.error ?? body.message ?? body.Message ?? text);
  } catch {
    return text.slice(0, 2000);
  }
}

/** The reads that the remaining nodes can answer without a majority. */
const STALE_READS =
  /^workspaces\/[^/]+\/(api\/v1\/(query|query_range|query_exemplars|series|labels|label|metadata)|dashboards|pages)(\/|$)/;

const CHANGE_TIMEOUT_MS = 60_000;

/** Returns the value of an `Idempotency-Key` header. A node acts only once on the requests that share it. */
export const newIdempotencyKey = () => crypto.getRandomValues(new Uint32Array(4)).join("-");

/** The headers that make a change fail unless the resource has this ETag, or without one, unless it is missing. */
export const preconditionOf = (etag?: string | null): Record<string, string> => (etag ? { "If-Match": etag } : { "If-None-Match": "*" });

export async function send(
  route: string,
  { method, params = {}, form, json, yaml, file, headers: extraHeaders, signal, authorization }: Options = {},
): Promise<Response> {
  const url = new URL(route, apiRoot);
  const stale = !method && STALE_READS.test(route) ? { partial_response: "auto" } : {};
  for (const [name, value] of encode(form ? params : { ...stale, ...params })) url.searchParams.append(name, value);
  const headers = new Headers(extraHeaders);
  const credentials = authorization ?? getAuthorization();
  if (credentials) headers.set("Authorization", credentials);
  if (json !== undefined) headers.set("Content-Type", "application/json");
  if (yaml !== undefined) headers.set("Content-Type", "application/yaml");
  const body = form ? encode({ ...stale, ...form }) : json === undefined ? (yaml ?? file) : JSON.stringify(json);
  const verb = method ?? (body === undefined ? "GET" : "POST");
  // Reads that are posted have a form or a signal.
  const isChange = verb !== "GET" && !form && !signal;
  // A response from the browser's cache would have an old date.
  const request: RequestInit = {
    method: verb,
    headers,
    body,
    signal: isChange ? AbortSignal.timeout(CHANGE_TIMEOUT_MS) : signal,
    cache: "no-store",
  };
  const sentMs = browserNowMs();
  const response = await fetch(url, request).catch(() => {
    throw new ApiError(
      isChange ? `The node at ${url.host} did not answer. The change may have been made.` : `Cannot reach the node at ${url.host}.`,
      0,
    );
  });
  observeServerTime(response.headers, sentMs, browserNowMs());
  if (response.ok) return response;
  if (credentials && /^(ExpiredToken|UnrecognizedClient)/.test(response.headers.get("x-amzn-errortype") ?? "")) markRefused(credentials);
  const [text, { status }] = [await response.text(), response];
  throw new ApiError(errorMessage(text) || `HTTP status ${status}`, status, status === 503 && !text.includes('"errorType":"timeout"'));
}

export const fetchJson = async <T>(route: string, options?: Options) => (await (await send(route, options)).json()) as T;

/** Returns the `data` of a response in Prometheus's envelope. */
export const fetchData = async <T>(route: string, options?: Options) => (await fetchJson<{ data: T }>(route, options)).data;
