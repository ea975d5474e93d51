import "@mantine/core/styles.css";
import "./app/styles.css";
import { MantineProvider, createTheme } from "@mantine/core";
import { QueryClient, QueryClientProvider } from "@tanstack/react-query";
import { createRoot } from "react-dom/client";
import { ApiError } from "./api/client";
import { App } from "./app/App";
import { translateFragment } from "./lib/fragment";
import { styleNonce } from "./lib/nonce";

const retry = (failures: number, error: Error) => failures < 3 && error instanceof ApiError && error.isTemporary;
const queries = new QueryClient({
  defaultOptions: { queries: { retry, refetchOnWindowFocus: false, networkMode: "always" }, mutations: { networkMode: "always" } },
});
const theme = createTheme({
  primaryShade: { light: 8, dark: 7 },
  headings: { sizes: { h1: { fontSize: "1.5rem" }, h2: { fontSize: "1.1rem" }, h3: { fontSize: "1rem" } } },
  components: {
    Badge: { defaultProps: { variant: "light", tt: "none" }, styles: { root: { overflow: "visible" }, label: { overflow: "visible" } } },
  },
});

const translated = translateFragment(location.href);
if (translated) history.replaceState(null, "", translated);

const root = document.getElementById("root");
if (root) {
  createRoot(root).render(
    <MantineProvider theme={theme} defaultColorScheme="auto" getStyleNonce={() => styleNonce}>
      <QueryClientProvider client={queries}>
        <App />
      </QueryClientProvider>
    </MantineProvider>,
  );
}
