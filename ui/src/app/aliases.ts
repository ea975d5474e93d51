import { useSession } from "./session";

/** Returns a function that replaces the generated IDs of workspaces in a text with their aliases. A chosen ID is a name already. */
export function useAliases(): (text: string) => string {
  const { workspaces } = useSession();
  return (text) => text.replace(/\bws-[0-9a-f-]{36}\b/g, (found) => workspaces.find(({ id }) => id === found)?.alias ?? found);
}
