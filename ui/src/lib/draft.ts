import { useCallback, useEffect, useRef, useSyncExternalStore, type Dispatch, type SetStateAction } from "react";
import { useSession } from "../app/session";
import { browserNowMs } from "./clock";
import { historyEntry } from "./url";

// Drafts can hold secrets. They are in `sessionStorage`, which ends with the browser tab, and signing out removes the keys with this prefix.
const PREFIX = "flotilla.draft.";
const DRAFTS_MAX = 50;
/** Leaves room for the rest of the storage. Browsers allow about 5 MB. */
const CHARACTERS_MAX = 2_000_000;

interface Entry {
  value: unknown;
  changedAt: number;
  characters: number;
  /** False if the storage refused the draft. It then lasts until the page is reloaded. */
  isStored: boolean;
}

function load(): Map<string, Entry> {
  const found = Object.keys(sessionStorage).flatMap((name): [string, Entry][] => {
    if (!name.startsWith(PREFIX)) return [];
    try {
      const text = sessionStorage.getItem(name) ?? "";
      const { value, changedAt } = JSON.parse(text) as Entry;
      return [[name, { value, changedAt, characters: text.length, isStored: true }]];
    } catch {
      sessionStorage.removeItem(name);
      return [];
    }
  });
  return new Map(found.sort(([, a], [, b]) => a.changedAt - b.changedAt));
}

/** The least recently changed draft is first. */
const drafts = load();
const listeners = new Set<() => void>();

window.addEventListener("beforeunload", (event) => {
  if ([...drafts.values()].some(({ isStored }) => !isStored)) event.preventDefault();
});

const notify = () => listeners.forEach((listener) => listener());

function subscribe(listener: () => void) {
  listeners.add(listener);
  return () => void listeners.delete(listener);
}

function remove(name: string) {
  drafts.delete(name);
  sessionStorage.removeItem(name);
}

/** Removes the oldest drafts until there is room for one more of this size. */
function makeRoom(characters: number) {
  let total = [...drafts.values()].reduce((sum, entry) => sum + (entry.isStored ? entry.characters : 0), characters);
  for (const [name, entry] of drafts) {
    if (drafts.size < DRAFTS_MAX && total <= CHARACTERS_MAX) return;
    if (entry.isStored) total -= entry.characters;
    remove(name);
  }
}

function store(name: string, value: unknown) {
  const changedAt = browserNowMs();
  const text = JSON.stringify({ value, changedAt });
  let isStored = text.length <= CHARACTERS_MAX;
  remove(name);
  makeRoom(isStored ? text.length : 0);
  try {
    if (isStored) sessionStorage.setItem(name, text);
  } catch {
    isStored = false;
  }
  drafts.set(name, { value, changedAt, characters: text.length, isStored });
}

/**
 * State that survives navigation and reloads of this browser tab. It is separate for each principal, workspace and `key`, and must be JSON.
 * The value is `initial` until it is set, and again after `discard`.
 */
export function useDraft<T>(key: string, initial: T): [value: T, setValue: Dispatch<SetStateAction<T>>, discard: () => void] {
  const { principal, workspace } = useSession();
  const name = PREFIX + JSON.stringify([principal, workspace, key]);
  const entry = useSyncExternalStore(subscribe, () => drafts.get(name));
  const fallback = useRef(initial);
  useEffect(() => {
    fallback.current = initial;
  });
  const setValue = useCallback(
    (next: SetStateAction<T>) => {
      const current = drafts.has(name) ? (drafts.get(name)?.value as T) : fallback.current;
      store(name, next instanceof Function ? next(current) : next);
      notify();
    },
    [name],
  );
  const discard = useCallback(() => {
    remove(name);
    notify();
  }, [name]);
  return [entry ? (entry.value as T) : initial, setValue, discard];
}

/** Returns the keys of the principal's drafts in the workspace. */
export function useDraftKeys(): string[] {
  const { principal, workspace } = useSession();
  const names = useSyncExternalStore(subscribe, () => [...drafts.keys()].sort().join("\n"));
  return names.split("\n").flatMap((name) => {
    const [owner, place, key] = name ? (JSON.parse(name.slice(PREFIX.length)) as [string | null, string, string]) : [];
    return owner === principal && place === workspace && key ? key : [];
  });
}

/** What the user has typed over `applied` and not yet run. It is `applied` again once that or the entry of the history changes. */
export function useTyped<T>(key: string, applied: T) {
  const [draft, setDraft, discard] = useDraft<{ over: string; value: T } | null>(key, null);
  const over = () => JSON.stringify([historyEntry(), applied]);
  return [draft?.over === over() ? draft.value : applied, (value: T) => setDraft({ over: over(), value }), discard] as const;
}
