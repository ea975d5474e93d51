declare module "diff3" {
  export default function diff3Merge(
    a: string[],
    base: string[],
    b: string[],
  ): { ok?: string[]; conflict?: { a: string[]; b: string[] } }[];
}

declare module "diff3/onp.js" {
  /** After `compose`, `getses` returns the lines of both lists. `t` is -1 for a removed one, 1 for an added one, and else 0. */
  export default function onp(first: string[], second: string[]): { compose: () => void; getses: () => { elem: string; t: number }[] };
}
