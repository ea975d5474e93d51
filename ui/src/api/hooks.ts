import { useMutation, useQuery, useQueryClient } from "@tanstack/react-query";
import { useRef } from "react";
import { fetchData, fetchJson, type Params } from "./client";

const REFRESH_MS_DEFAULT = 30_000;

interface ReadOptions {
  params?: Params;
  enabled?: boolean;
  /** False for what is expensive to read, or must not change while the user looks at it. `Snapshot` then shows its time. */
  refreshMs?: number | false;
}

function useRead<T>(read: typeof fetchJson, route: string, { params, enabled, refreshMs = REFRESH_MS_DEFAULT }: ReadOptions = {}) {
  return useQuery({
    queryKey: [route, params],
    queryFn: ({ signal }) => read<T>(route, { params, signal }),
    enabled,
    refetchInterval: refreshMs,
    refetchOnWindowFocus: refreshMs !== false,
  });
}

export const useJson = <T>(route: string, options?: ReadOptions) => useRead<T>(fetchJson, route, options);

export const useData = <T>(route: string, options?: ReadOptions) => useRead<T>(fetchData, route, options);

/** Runs one change at a time. It then reloads what the page shows, also after an error, because only the response may have been lost. */
export function useChange<T, Input = void>(change: (input: Input) => Promise<T>) {
  const [client, isRunning] = [useQueryClient(), useRef(false)];
  const { mutate, data, error, isPending, reset } = useMutation({
    mutationFn: change,
    gcTime: 0,
    onSettled: () => {
      isRunning.current = false;
      void client.invalidateQueries();
    },
  });
  /** `onSuccess` is not called if the component is gone. */
  const run = (input: Input, onSuccess?: (result: T) => void) => {
    if (isRunning.current) return;
    isRunning.current = true;
    mutate(input, { onSuccess });
  };
  return { run, data, error, isPending, reset };
}
