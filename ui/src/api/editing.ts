import { useQuery, useQueryClient } from "@tanstack/react-query";
import { useEffect } from "react";
import { useSession } from "../app/session";
import { useDraft } from "../lib/draft";
import { merge, type Choice, type Conflict } from "../lib/merge";
import { ApiError, isConflict, newIdempotencyKey, preconditionOf, send, type Params } from "./client";
import { useChange } from "./hooks";

/** A version of a resource. The value of one that does not exist is what its editor starts with. */
export interface Stored<T> {
  value: T;
  exists: boolean;
  /** Null also if a proxy removes the header. The browser then compares the versions. */
  etag: string | null;
}

export const absent = <T>(value: T): Stored<T> => ({ value, exists: false, etag: null });

/** Reads a resource with its ETag. If there is a `blank` value, a missing resource is no error. */
export async function readStored<T>(
  route: string,
  parse: (response: Response) => Promise<T>,
  { params, blank }: { params?: Params; blank?: T } = {},
): Promise<Stored<T>> {
  try {
    const response = await send(route, { params });
    return { value: await parse(response), exists: true, etag: response.headers.get("ETag") };
  } catch (error) {
    if (blank !== undefined && error instanceof ApiError && error.status === 404) return absent(blank);
    throw error;
  }
}

export interface Resource<T> {
  /** Names the resource and its draft within the workspace. */
  key: string;
  read: () => Promise<Stored<T>>;
  /** Returns the text by which two versions are compared and shown. */
  print: (value: T) => string;
}

/**
 * Stores `value`. The headers make the request fail if the resource is no longer `base`, and let the node recognize a repetition.
 * `isRepeated` is set if the draft has been sent before, possibly with another value.
 */
export type Write<T> = (value: T, headers: Record<string, string>, base: Stored<T>, isRepeated: boolean) => Promise<unknown>;

interface Draft<T> {
  value: T;
  /** The version that was shown when the user began to edit. */
  base: Stored<T>;
  /** The changes of others that the user has decided against. */
  overridden?: Conflict[];
  /** Set once the draft has been sent. */
  idempotencyKey?: string;
}

export interface Editing<T> {
  value: T;
  stored: Stored<T>;
  setValue: (value: T) => void;
  hasDraft: boolean;
  discard: () => void;
  /** Set while the draft is based on another version than the stored one. `rebase` merges the two. */
  outdated?: { base: T; rebase: (choices: Choice[]) => void };
  overridden: Conflict[];
  print: (value: T) => string;
  canSave: boolean;
  isSaving: boolean;
  /** Why the last attempt to save failed, unless that was the conflict. */
  error: Error | null;
  /** `onSaved` gets the `warnings` of the response, and is not called if the editor has been closed. */
  save: (write: Write<T>, onSaved?: (warnings: string[]) => void) => void;
}

function isSameVersion<T>(one: Stored<T>, other: Stored<T>, print: Resource<T>["print"]): boolean {
  if (!one.exists || !other.exists) return one.exists === other.exists;
  return one.etag && other.etag ? one.etag === other.etag : print(one.value) === print(other.value);
}

/** Writes over `base` only. Without its ETag, the resource is read and compared first, which is not atomic. */
async function writeOver<T>(
  { read, print }: Omit<Resource<T>, "key">,
  write: Write<T>,
  { value, base, idempotencyKey = "" }: Draft<T>,
  isRepeated: boolean,
) {
  const headers = { "Idempotency-Key": idempotencyKey };
  if (base.etag || !base.exists) return write(value, { ...headers, ...preconditionOf(base.etag) }, base, isRepeated);
  if (!isSameVersion(base, await read(), print)) throw new ApiError("It was changed while you were editing.", 412);
  return write(value, headers, base, isRepeated);
}

/** Edits a resource: keeps a draft, saves it only over the version that it is based on, and reports conflicts. The result is for `Loaded`. */
export function useEditing<T>({ key, read, print }: Resource<T>) {
  const { workspace } = useSession();
  const client = useQueryClient();
  const queryKey = ["editing", workspace, key];
  const query = useQuery({ queryKey, queryFn: read, gcTime: 0, refetchOnWindowFocus: true });
  const [kept, setDraft, discard] = useDraft<Draft<T> | null>(key, null);
  const saving = useChange(async ({ write, draft, isRepeated }: { write: Write<T>; draft: Draft<T>; isRepeated: boolean }) => {
    try {
      const body = (await writeOver({ read, print }, write, draft, isRepeated)) as { warnings?: string[] } | null | undefined;
      // The next edit must start from the new version.
      await client.refetchQueries({ queryKey });
      discard();
      return body?.warnings ?? [];
    } catch (error) {
      if (isConflict(error)) await client.refetchQueries({ queryKey });
      throw error;
    }
  });

  // A save whose response was lost, or a colleague's equal change, leaves a draft that changes nothing.
  const isObsolete = kept !== null && query.data?.exists === true && print(kept.value) === print(query.data.value);
  useEffect(() => {
    if (isObsolete) discard();
  }, [isObsolete, discard]);

  const editingOf = (stored: Stored<T>): Editing<T> => {
    const draft = isObsolete ? null : kept;
    const { value, base, overridden = [], idempotencyKey }: Draft<T> = draft ?? { value: stored.value, base: stored };
    const isOutdated = !saving.isPending && !isSameVersion(base, stored, print);
    const unusedKey = newIdempotencyKey();
    const change = (next: Draft<T>) => {
      saving.reset();
      setDraft(next);
    };
    const rebase = (choices: Choice[]) => {
      const merged = stored.exists ? merge(value, base.value, stored.value, choices) : { value, conflicts: [] };
      change({
        value: merged.value,
        base: stored,
        idempotencyKey,
        overridden: [...overridden, ...merged.conflicts.filter((_, at) => choices[at] === "mine")],
      });
    };
    return {
      value,
      stored,
      print,
      overridden,
      setValue: (next) => !saving.isPending && change({ value: next, base, overridden, idempotencyKey }),
      hasDraft: draft !== null,
      discard: () => {
        saving.reset();
        discard();
      },
      outdated: isOutdated ? { base: base.value, rebase } : undefined,
      canSave: !isOutdated && (draft !== null || !stored.exists),
      isSaving: saving.isPending,
      error: (isOutdated || !draft) && isConflict(saving.error) ? null : saving.error,
      save: (write, onSaved) => {
        // The draft keeps the base of a value that was not edited, in case there is a conflict.
        const sent = { value, base, overridden, idempotencyKey: idempotencyKey ?? unusedKey };
        setDraft(sent);
        saving.run({ write, draft: sent, isRepeated: idempotencyKey !== undefined }, onSaved);
      },
    };
  };
  const { error, failureReason, errorUpdateCount } = query;
  return { data: query.data && editingOf(query.data), error, failureReason, errorUpdateCount };
}
