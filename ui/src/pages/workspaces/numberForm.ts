import { readStored, type Resource } from "../../api/editing";

/** The texts of a form's number fields, by name. One that is not set is empty. */
export type Numbers = Record<string, string>;

/** Describes a resource that consists of numbers. `select` finds them in the body of the response. */
export function numbersAt<Body>(route: string, select: (body: Body) => [string, number | null | undefined][]): Resource<Numbers> {
  const parse = async (response: Response) =>
    Object.fromEntries(select((await response.json()) as Body).map(([name, value]) => [name, String(value ?? "")]));
  return {
    key: route,
    read: () => readStored(route, parse),
    print: (values) =>
      Object.entries(values)
        .flatMap(([name, value]) => (value ? `${name}: ${value}` : []))
        .join("\n"),
  };
}
