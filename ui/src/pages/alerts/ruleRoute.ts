import { path } from "../../api/client";

/**
 * Returns the route of a namespace or of one of its groups. Browsers resolve the segments `.` and `..` even if they are escaped, so a
 * request with such a name would reach another resource.
 */
export function ruleRoute(base: string, ...names: [namespace: string, group?: string]): string {
  const dots = names.find((name) => name === "." || name === "..");
  if (dots) throw new Error(`The web UI cannot use a namespace or group named "${dots}".`);
  return `${base}/config/v1/rules${names.map((name = "") => path`/${name}`).join("")}`;
}
