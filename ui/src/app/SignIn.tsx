import { Alert, Button, Container, Divider, PasswordInput, SegmentedControl, Stack, TextInput, Title } from "@mantine/core";
import { useDocumentTitle } from "@mantine/hooks";
import { useMutation } from "@tanstack/react-query";
import { useState, useSyncExternalStore } from "react";
import { endNotice, onCredentialsChange } from "../api/credentials";
import { signIn, signOutWarning } from "../api/session";
import { Form } from "../components/Form";
import { Failure } from "../components/Loaded";

const base64 = (text: string) => btoa(String.fromCharCode(...new TextEncoder().encode(text)));

/** Takes the place of the page that the user opened. The address stays as it is. */
export default function SignIn({ hasSso, ssoError }: { hasSso: boolean; ssoError: Error | null }) {
  const notice = useSyncExternalStore(onCredentialsChange, endNotice);
  const sso = useMutation({ mutationFn: async () => (await import("./sso")).begin() });
  useDocumentTitle("Sign in · Flotilla");
  return (
    <Container component="main" size={420} py={80}>
      <Stack>
        <Title>Sign in to Flotilla</Title>
        {notice && <Alert color="yellow">{notice} Sign in again to return to this page and your drafts.</Alert>}
        {signOutWarning && !notice && (
          <Alert color="yellow" title="Signed out in this browser only">
            A copy of the session would stay valid until it expires. Cause: {signOutWarning}
          </Alert>
        )}
        <Failure error={sso.error ?? ssoError} />
        {hasSso && (
          <>
            <Button autoFocus loading={sso.isPending} onClick={() => sso.mutate()}>
              Sign in with single sign-on
            </Button>
            <Divider label="or" />
          </>
        )}
        <KeyForm isPrimary={!hasSso} />
      </Stack>
    </Container>
  );
}

function KeyForm({ isPrimary }: { isPrimary: boolean }) {
  const [kind, setKind] = useState("Token");
  const [keyId, setKeyId] = useState("");
  const [secret, setSecret] = useState("");
  const submit = useMutation({
    mutationFn: () => signIn(kind === "Token" ? `Bearer ${secret.trim()}` : `Basic ${base64(`${keyId.trim()}:${secret.trim()}`)}`),
    gcTime: 0,
  });
  return (
    <Form onSubmit={() => submit.mutate()}>
      <Stack>
        <SegmentedControl data={["Token", "Access key"]} value={kind} onChange={setKind} />
        {kind !== "Token" && <TextInput label="Access key ID" required value={keyId} onChange={(event) => setKeyId(event.target.value)} />}
        <PasswordInput
          label={kind === "Token" ? "API token" : "Secret key"}
          required
          autoFocus={isPrimary}
          value={secret}
          onChange={(event) => setSecret(event.target.value)}
        />
        <Failure error={submit.error} />
        <Button type="submit" variant={isPrimary ? "filled" : "default"} loading={submit.isPending}>
          Sign in
        </Button>
      </Stack>
    </Form>
  );
}
