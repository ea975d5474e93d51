import { Button, Container, Stack, Text, Title } from "@mantine/core";
import { useMutation } from "@tanstack/react-query";
import { useEffect, useState } from "react";
import { Loading } from "../components/Loaded";
import { choose, complete, type RoleOffer } from "./sso";

/** A code can be redeemed only once. */
let completion: Promise<RoleOffer | null> | undefined;

/** Finishes single sign-on, with the choice of a role if several trust the user. */
export default function SsoCallback({ onDone }: { onDone: (error: Error | null) => void }) {
  const [offer, setOffer] = useState<RoleOffer>();
  useEffect(() => {
    (completion ??= complete()).then((result) => (result ? setOffer(result) : onDone(null)), onDone);
  }, [onDone]);
  return (
    <Container component="main" size={420} py={80}>
      {offer ? <RoleChoice offer={offer} onDone={onDone} /> : <Loading />}
    </Container>
  );
}

function RoleChoice({ offer, onDone }: { offer: RoleOffer; onDone: (error: Error | null) => void }) {
  const choice = useMutation({ mutationFn: (role: string) => choose(offer, role), onSettled: (_, error) => onDone(error) });
  return (
    <Stack>
      <Title>Choose a role</Title>
      <Text size="sm" style={{ overflowWrap: "anywhere" }}>
        Several roles trust {offer.name}. To change the role later, sign out and in again.
      </Text>
      {offer.roles.map((role) => (
        <Button
          key={role}
          title={role}
          variant="default"
          disabled={choice.isPending}
          loading={choice.isPending && choice.variables === role}
          onClick={() => choice.mutate(role)}
        >
          {role}
        </Button>
      ))}
      <Button variant="subtle" onClick={() => onDone(null)}>
        Cancel
      </Button>
    </Stack>
  );
}
