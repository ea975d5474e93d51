import { Alert } from "@mantine/core";
import { createContext, useContext, useEffect, useRef, useState, type ReactNode } from "react";

interface Failure {
  title: string;
  message: string;
}

const ShowContext = createContext<(failure: Failure) => void>(() => undefined);

/** Shows the error of a dialog that has vanished with its row, which would otherwise look like a success. */
export function FailedAction({ children }: { children: ReactNode }) {
  const [failure, show] = useState<Failure>();
  return (
    <ShowContext value={show}>
      {failure && (
        <Alert
          color="red"
          variant="filled"
          className="sticky-notice user-text"
          title={failure.title}
          withCloseButton
          closeButtonLabel="Dismiss"
          onClose={() => show(undefined)}
        >
          {failure.message}
        </Alert>
      )}
      {children}
    </ShowContext>
  );
}

/** Returns a function that sets or clears the failure of a component. `FailedAction` shows it once the component is gone. */
export function useFailureAfterUnmount() {
  const show = useContext(ShowContext);
  const [kept, isGone] = [useRef<Failure>(undefined), useRef(false)];
  useEffect(() => {
    isGone.current = false;
    return () => {
      isGone.current = true;
      if (kept.current) show(kept.current);
    };
  }, [show, kept, isGone]);
  return (failure?: Failure) => {
    kept.current = failure;
    if (failure && isGone.current) show(failure);
  };
}
