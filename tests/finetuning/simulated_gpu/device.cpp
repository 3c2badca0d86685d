// The device "mps" for a CPU build of PyTorch. Its memory is the host's, and its operators are the CPU's.
// Like a real GPU, it refuses an operator whose tensors are on two devices, and has its own random numbers.
#include <ATen/CPUGeneratorImpl.h>
#include <ATen/EmptyTensor.h>
#include <ATen/detail/MPSHooksInterface.h>
#include <ATen/native/CPUFallback.h>
#include <ATen/ops/_reshape_alias_native.h>
#include <ATen/ops/as_strided_native.h>
#include <ATen/ops/from_blob.h>
#include <ATen/ops/unfold_native.h>
#include <ATen/ops/view_native.h>
#include <c10/core/impl/DeviceGuardImplInterface.h>
#include <c10/util/ScopeExit.h>
#include <torch/library.h>

using namespace at;
using std::optional;

static const Device GPU(kMPS, 0);
static const c10::DispatchKeySet KEYS(c10::DispatchKey::MPS);
static const size_t ALIGNMENT = 64;
static Generator gpu_generator = at::detail::createCPUGenerator();

static struct Memory : Allocator {
    DataPtr allocate(size_t size) override {
        void *data = aligned_alloc(ALIGNMENT, (size / ALIGNMENT + 1) * ALIGNMENT);
        return {data, data, free, GPU};
    }
    void copy_data(void *to, const void *from, size_t size) const override { memcpy(to, from, size); }
} memory;

struct Hooks : MPSHooksInterface {
    void init() const override {}
    bool isBuilt() const override { return true; }
    bool isAvailable() const override { return true; }
    bool hasMPS() const override { return true; }
    bool hasPrimaryContext(DeviceIndex) const override { return true; }
    void emptyCache() const override {}
    void deviceSynchronize() const override {}
    const Generator &getDefaultGenerator(DeviceIndex) const override { return gpu_generator; }
};

// Every operator has finished when it returns, so events and streams have nothing to wait for.
struct Guard : c10::impl::NoOpDeviceGuardImpl<kMPS> {
    Device getDevice() const override { return GPU; }
    Stream getStream(Device) const noexcept override { return Stream(Stream::DEFAULT, GPU); }
    void record(void **, const Stream &, const DeviceIndex, const c10::EventFlag) const override {}
    void block(void *, const Stream &) const override {}
    bool queryEvent(void *) const override { return true; }
    void synchronizeEvent(void *) const override {}
    void synchronizeDevice(const DeviceIndex) const override {}
};
C10_REGISTER_GUARD_IMPL(MPS, Guard)

// -- Memory -----------------------------------------------------------------------------------------------------------

static Tensor make(IntArrayRef size, optional<ScalarType> dtype, optional<Layout>, optional<Device>, optional<bool>,
                   optional<MemoryFormat> format) {
    return at::detail::empty_generic(size, &memory, KEYS, c10::dtype_or_default(dtype), format);
}

static Tensor make_strided(IntArrayRef size, IntArrayRef stride, optional<ScalarType> dtype, optional<Layout>,
                           optional<Device>, optional<bool>) {
    return at::detail::empty_strided_generic(size, stride, &memory, KEYS, c10::dtype_or_default(dtype));
}

static const Tensor &grow(const Tensor &tensor, IntArrayRef size, optional<MemoryFormat>) {
    if (tensor.sizes() == size) return tensor;
    tensor.unsafeGetTensorImpl()->set_sizes_contiguous(size);
    size_t bytes = (tensor.storage_offset() + tensor.numel()) * tensor.element_size();
    if (bytes > tensor.storage().nbytes()) {
        tensor.storage().set_data_ptr_noswap(memory.allocate(bytes));
        tensor.storage().set_nbytes(bytes);
    }
    return tensor;
}

static Tensor on_host(const Tensor &tensor) {
    if (tensor.is_cpu()) return tensor;
    return from_blob(tensor.data_ptr(), tensor.sizes(), tensor.strides(), tensor.options().device(kCPU));
}

static Tensor &assign(Tensor &to, const Tensor &from, bool) {
    if (to.numel()) on_host(to).copy_(on_host(from));
    return to;
}

static Tensor assign_resized(const Tensor &from, const Tensor &to) {
    Tensor target = to.resize_(from.sizes());
    return assign(target, from, false);
}

static Tensor &share(Tensor &tensor, Storage storage, int64_t offset, IntArrayRef size, IntArrayRef stride) {
    auto *impl = tensor.unsafeGetTensorImpl();
    impl->set_storage_keep_dtype(storage);
    if (stride.size() == size.size()) impl->set_sizes_and_strides(size, stride, offset);
    else impl->set_sizes_contiguous(size);
    return tensor;
}

static Tensor &share_all(Tensor &tensor, Storage storage) {
    return share(tensor, storage, 0, {int64_t(storage.nbytes() / tensor.element_size())}, {1});
}

// -- All other operators ----------------------------------------------------------------------------------------------

static void swap_generators() {
    Generator cpu_generator = at::detail::getDefaultCPUGenerator();
    Tensor state = cpu_generator.get_state();
    cpu_generator.set_state(gpu_generator.get_state());
    gpu_generator.set_state(state);
}

static void compute(const c10::OperatorHandle &op, torch::jit::Stack *stack) {
    auto check = [&](const Tensor &tensor) {
        bool is_misplaced = tensor.defined() && tensor.is_cpu() && tensor.dim() > 0;
        TORCH_CHECK(!is_misplaced, "Expected all tensors to be on the same device in ", op.schema().name());
    };
    for (auto &value : torch::jit::last(*stack, op.schema().arguments().size())) {
        if (value.isTensor()) check(value.toTensor());
        if (value.isTensorList())
            for (auto &tensor : value.toTensorVector()) check(tensor);
    }
    if (!op.hasTag(Tag::nondeterministic_seeded)) return native::cpu_fallback(op, stack);
    swap_generators();
    auto swap_back = c10::make_scope_exit(swap_generators);
    native::cpu_fallback(op, stack);
}

TORCH_LIBRARY_IMPL(_, MPS, m) { m.fallback(torch::CppFunction::makeFromBoxedFunction<compute>()); }

TORCH_LIBRARY_IMPL(aten, MPS, m) {
    new (const_cast<MPSHooksInterface *>(&at::detail::getMPSHooks())) Hooks;  // PyTorch has already chosen its own
    c10::SetAllocator(kMPS, &memory);
    m.impl("empty.memory_format", make);
    m.impl("empty_strided", make_strided);
    m.impl("resize_", grow);
    m.impl("copy_", assign);
    m.impl("_copy_from_and_resize", assign_resized);
    m.impl("set_.source_Storage", share_all);
    m.impl("set_.source_Storage_storage_offset", share);
    m.impl("as_strided", native::as_strided_tensorimpl);
    m.impl("view", native::view);
    m.impl("unfold", native::unfold);
    m.impl("_reshape_alias", native::_reshape_alias);
    // These have a default kernel, which would be chosen before the fallback.
    for (auto name : {"convolution", "convolution_backward", "native_layer_norm"})
        m.impl(name, torch::CppFunction::makeFromBoxedFunction<compute>());
}
