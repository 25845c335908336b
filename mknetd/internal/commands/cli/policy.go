package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"mknet/internal/text/quote"
	"mknet/mknetd/internal/commands/subcmd"
	"mknet/mknetd/internal/config"
	"mknet/mknetd/internal/policy/policydir"
	specapi "mknet/spec/api"
	"mknet/spec/client"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

func (p *Program) policyCommand() *cobra.Command {
	group := &cobra.Command{Use: "policy", Short: "show and change allow lists and policies", RunE: needCommand}
	group.AddCommand(p.policyApply(), p.policyGet(), p.policyDelete(),
		p.policySet(), p.policyAllow(), p.policyDeny(), p.policyRevoke(), p.policyShow(), p.policyRemove(),
		p.policyMode(specapi.ListLearn, "allow every site, and learn the allow list from the traffic"),
		p.policyMode(specapi.ListAudit, "allow every site, and record what the allow list would deny"),
		p.policyMode(specapi.ListEnforce, "leave learn or audit mode, and enforce the allow list"))
	return group
}

func (p *Program) policyApply() *cobra.Command {
	var paths []string
	var dry bool
	cmd := asking(&cobra.Command{
		Use: "apply -f FILE", Short: "apply policy documents, all of them or none", Args: cobra.NoArgs,
		Long: "Apply reads YAML or JSON documents (docs/policy.md); - is standard input. If one has an\nerror, apply names the field, and changes nothing.\n" + exitHelp,
	}, func(cmd *cobra.Command, c *client.Client, _ []string) error {
		if len(paths) == 0 {
			return errors.New("name the file with the documents: mknetd policy apply -f FILE")
		}
		files, err := readManifests(cmd.InOrStdin(), paths)
		if err != nil {
			return err
		}
		if len(files.empty) > 0 {
			details := []string{"holds no document: give it one, or leave the file out"}
			return p.changed(strings.Join(files.empty, ", "), specapi.PolicyChange{}, &specapi.Error{Details: details})
		}
		out, err := c.ApplyPolicy(cmd.Context(), specapi.PolicyApplyRequest{Manifest: files.joined(), DryRun: dry})
		if dry {
			for i := range out.Results {
				out.Results[i].Action += " (dry run)"
			}
		}
		return p.changed(strings.Join(paths, ", "), out, files.locate(err))
	})
	cmd.Flags().StringArrayVarP(&paths, "filename", "f", nil, "`FILE` with documents, - for standard input; repeatable")
	cmd.Flags().BoolVar(&dry, "dry-run", false, "check against the documents in force and change nothing")
	return cmd
}

// changed prints the result of a policy change: one line for each document, or for each
// fault.
func (p *Program) changed(what string, c specapi.PolicyChange, err error) error {
	var refused *specapi.Error
	if errors.As(err, &refused) && len(refused.Details) > 0 {
		fmt.Fprintf(p.Stderr, "mknetd: %s: refused\n  %s\n", quote.Line(what), strings.Join(refused.Details, "\n  "))
		return subcmd.Exit(subcmd.ExitRefused, nil)
	}
	for _, r := range c.Results {
		selects := ""
		if r.Endpoints != nil {
			selects = fmt.Sprintf(", endpoints: %d", *r.Endpoints)
			if *r.Endpoints == 0 {
				selects += " (no name in `mknetd endpoints` fits now)"
			}
		}
		fmt.Fprintf(p.Stdout, "%s/%s %s%s\n", strings.ToLower(r.Kind), r.Name, r.Action, selects)
	}
	p.WarnOfReply(c.Warnings, c.Reasons)
	return err
}

// checkPolicyDir returns an error if mknetd would refuse the files in policyDir.
func (p *Program) checkPolicyDir(cfg config.Config) error {
	if info, err := os.Stat(cfg.PolicyDir); cfg.Kubernetes.Enabled() || err == nil && !info.IsDir() {
		return nil // a node of a cluster reads no files, and cfg.Warnings names the other case
	}
	if _, err := os.Stat(cfg.PolicyDir); os.Geteuid() != 0 && !errors.Is(err, fs.ErrNotExist) { // mknetd trusts only root's files
		p.Warn("policyDir is not checked: run this as root")
		return nil
	}
	warnings, err := policydir.CheckFiles(cfg.PolicyDir, policydir.Pools(cfg.PodPools, cfg.ChildPool))
	p.Warn(warnings...)
	if err != nil {
		return fmt.Errorf("policyDir: %w", err)
	}
	return nil
}

// kindAndName reads "sg/web", or "sg" and "web".
func kindAndName(args []string) (kind policy.Kind, name string, err error) {
	if len(args) == 0 {
		return "", "", nil
	}
	word, name, _ := strings.Cut(args[0], "/")
	if len(args) == 2 {
		name = args[1]
	}
	kind, ok := policy.ParseKind(word)
	if !ok {
		return "", "", fmt.Errorf("kind %q: must be networkacl (acl), securitygroup (sg) or attachment", word)
	}
	return kind, name, nil
}

func (p *Program) policyGet() *cobra.Command {
	form := output("table")
	cmd := asking(&cobra.Command{
		Use: "get [KIND [NAME]]", Short: "list the policy documents in force, or show some", Args: cobra.MaximumNArgs(2),
		Long: "Get lists the policy documents. With -o yaml or json, it prints them for policy apply.\n" + exitHelp,
	}, func(cmd *cobra.Command, c *client.Client, args []string) error {
		kind, name, err := kindAndName(args)
		if err != nil {
			return err
		}
		docs, err := c.Policies(cmd.Context(), string(kind), name)
		if err != nil {
			return err
		}
		if name != "" && len(docs) == 0 {
			return specapi.Errorf(specapi.NotFound, "%s/%s: no such document is in force", strings.ToLower(string(kind)), name)
		}
		if len(docs) == 0 && len(args) == 0 {
			defer p.noteOwnPolicies(cmd.Context(), c)
		}
		items := make([]json.RawMessage, len(docs))
		for i, d := range docs {
			items[i] = json.RawMessage(d.Manifest)
		}
		list := map[string]any{"apiVersion": policy.APIVersion, "kind": policy.KindList, "items": items}
		return p.print(form, list, func(w io.Writer) {
			fmt.Fprintln(w, "KIND\tNAME\tFILE")
			for _, d := range docs {
				fmt.Fprintf(w, "%s\t%s\t%s\n", d.Kind, d.Name, quote.Line(d.File))
			}
		})
	})
	cmd.Flags().VarP(&form, "output", "o", "output format")
	return cmd
}

// noteOwnPolicies keeps an empty list of documents from suggesting that all endpoints are open.
func (p *Program) noteOwnPolicies(ctx context.Context, c *client.Client) {
	all, _ := c.Endpoints(ctx, specapi.Filter{}) // no reply, no note
	confined := slices.DeleteFunc(all, func(ep endpoint.Endpoint) bool { return ep.Policy == "" })
	if len(confined) > 0 {
		sortByName(confined)
		fmt.Fprintf(p.Stderr, "mknetd: note: endpoints with a policy of their own: %d. To see one: mknetd policy show %s\n",
			len(confined), quote.Word(wholeName(confined[0])))
	}
}

func (p *Program) policyDelete() *cobra.Command {
	var paths []string
	cmd := asking(&cobra.Command{
		Use: "delete KIND/NAME... | -f FILE", Short: "delete policy documents",
		Long: "Delete removes all the named documents, or none. A missing document is no error.\n" + exitHelp,
	}, func(cmd *cobra.Command, c *client.Client, args []string) error {
		names, err := namedDocuments(cmd.InOrStdin(), args, paths)
		if err != nil {
			return err
		}
		out, err := c.DeletePolicy(cmd.Context(), specapi.PolicyDeleteRequest{Objects: names})
		for _, name := range names {
			if err == nil && !slices.ContainsFunc(out.Results, func(r specapi.PolicyResult) bool { return r.PolicyName == name }) {
				out.Warnings = append(out.Warnings, fmt.Sprintf("%s/%s does not exist (see `mknetd policy get`)", strings.ToLower(name.Kind), name.Name))
			}
		}
		return p.changed(strings.Join(slices.Concat(args, paths), " "), out, err)
	})
	cmd.Flags().StringArrayVarP(&paths, "filename", "f", nil,
		"delete the documents of this `FILE`, - for standard input; repeatable")
	return cmd
}

// namedDocuments returns the documents that arguments and files name.
func namedDocuments(stdin io.Reader, args, paths []string) (names []specapi.PolicyName, err error) {
	for _, a := range args {
		kind, name, err := kindAndName([]string{a})
		if err != nil {
			return nil, err
		}
		if name == "" {
			return nil, fmt.Errorf("%s: give KIND/NAME", a)
		}
		names = append(names, specapi.PolicyName{Kind: string(kind), Name: name})
	}
	files, err := readManifests(stdin, paths)
	if err != nil {
		return nil, err
	}
	for i, text := range files.texts {
		objects, err := policy.Parse([]byte(text))
		if err != nil {
			return nil, fmt.Errorf("%s: %w", paths[i], err)
		}
		for _, o := range objects {
			names = append(names, specapi.PolicyName{Kind: string(o.Key().Kind), Name: o.Key().Name})
		}
	}
	if len(names) == 0 {
		return nil, errors.New("name a document: give KIND/NAME, or -f FILE")
	}
	return names, nil
}
