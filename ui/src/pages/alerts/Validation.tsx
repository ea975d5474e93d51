import { Alert } from "@mantine/core";
import { useDebouncedValue } from "@mantine/hooks";
import { keepPreviousData, useQuery } from "@tanstack/react-query";
import type { ReactNode } from "react";
import { fetchData } from "../../api/client";
import { Failure, Loaded } from "../../components/Loaded";

type Verdict<T> = ({ isValid: true } & T) | { isValid: false; error: string };

/** Has the server validate `text` when the user pauses. `valid` is the result if it is positive and belongs to the current text. */
export function useValidation<T>(route: string, text: string) {
  const [yaml] = useDebouncedValue(text, 400);
  const query = useQuery({
    queryKey: ["validation", route, yaml],
    queryFn: ({ signal }) => fetchData<Verdict<T>>(route, { yaml, signal }),
    placeholderData: keepPreviousData,
    gcTime: 0,
  });
  const valid: T | undefined = yaml === text && !query.isPlaceholderData && query.data?.isValid ? query.data : undefined;
  return { query, valid };
}

/** Shows the error of a validation, or what `children` says about a valid text. */
export function Validation<T>({ of, children }: { of: ReturnType<typeof useValidation<T>>; children: (result: T) => ReactNode }) {
  return (
    <Loaded query={of.query}>
      {(result) =>
        result.isValid ? (
          <Alert role="status" color="green">
            {children(result)}
          </Alert>
        ) : (
          <Failure error={new Error(result.error)} />
        )
      }
    </Loaded>
  );
}

export function Warnings({ title = "Warnings", texts }: { title?: string; texts: string[] }) {
  if (texts.length === 0) return null;
  return (
    <Alert color="orange" title={title} style={{ whiteSpace: "pre-wrap", overflowWrap: "anywhere" }}>
      {texts.join("\n")}
    </Alert>
  );
}
