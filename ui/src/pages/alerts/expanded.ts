import { setParams, useParam } from "../../lib/url";

// What is expanded is in the parameter `open`, so it survives a reload, and the way back from a graph.
const EXPANDED_MAX = 300;

/** A 32-bit FNV-1a hash keeps the address short. */
function shortId(key: string): string {
  let hash = 0x811c9dc5;
  for (let index = 0; index < key.length; index++) hash = Math.imul(hash ^ key.charCodeAt(index), 0x01000193);
  return (hash >>> 0).toString(36);
}

export function useIsExpanded(): (key: string) => boolean {
  const ids = new Set(useParam("open").split("."));
  return (key) => ids.has(shortId(key));
}

export function setExpanded(keys: string[], isExpanded: boolean) {
  const ids = new Set(new URLSearchParams(location.search).get("open")?.split("."));
  for (const id of keys.slice(0, isExpanded ? EXPANDED_MAX : undefined).map(shortId)) {
    if (isExpanded) ids.add(id);
    else ids.delete(id);
  }
  setParams({ open: [...ids].slice(-EXPANDED_MAX).join(".") }, true);
}
