import { expect } from "@playwright/test";
import { confirm, press, test } from "./fixtures";

test("creating or deleting a user names the policies that allow its name", async ({ page, cluster, open }) => {
  const statement = { Effect: "Allow", Action: "sts:AssumeRole", Principal: { AWS: "arn:aws:iam::000000000000:user/reused" } };
  await cluster.send("access/create-role", { name: "trusting", trust: JSON.stringify({ Version: "2012-10-17", Statement: [statement] }) });
  await open("access");
  await page.getByRole("tab", { name: "Users and roles" }).click();
  await press(page, "Create user");
  await page.getByRole("dialog").getByLabel("Name").fill("reused");
  await confirm(page, "Create");
  await expect(page.getByText("existing policies give access to user reused: role/trusting")).toBeVisible();
  await page.getByRole("row", { name: "reused" }).getByRole("button", { name: "Delete" }).click();
  await confirm(page, "Delete");
  await expect(page.getByText("would give access to a new user reused")).toBeVisible();
  await cluster.send("access/delete-role", { name: "trusting" });
});
